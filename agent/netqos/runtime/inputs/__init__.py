"""Supply the reconciler with the host's facts, Kubernetes objects, the mode and the saved state."""
