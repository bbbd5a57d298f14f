"""`kubectl netqos`: the cluster-wide command (docs/kubectl.md)."""
