"""The admission webhooks: defaults, validation and project grants (docs/cluster/admission.md)."""
