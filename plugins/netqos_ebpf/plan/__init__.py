"""Compute the desired kernel objects and the operations that create them. No I/O."""
