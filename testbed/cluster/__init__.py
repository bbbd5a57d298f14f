"""A real control plane with the controller."""
