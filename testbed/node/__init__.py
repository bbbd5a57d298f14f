"""A real Kubernetes node."""
