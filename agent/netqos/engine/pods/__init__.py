"""Compute each pod's desired state: level, limits, addresses and rules."""
