"""Compute the node's desired state: policy, capacity, guarantees and ceilings."""
