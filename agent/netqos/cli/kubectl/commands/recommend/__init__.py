"""kubectl netqos recommend: limits from the use that Prometheus has recorded."""
