"""Discover the node's devices, uplinks and other traffic-control software."""
