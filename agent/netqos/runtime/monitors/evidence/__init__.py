"""Check by their traffic that the pods are shaped, outside the control loop (docs/bypass.md)."""
