"""kubectl netqos check and its receiver."""
