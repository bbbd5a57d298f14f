"""The Kubernetes API client and informers, independent of the node daemon."""
