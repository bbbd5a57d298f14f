"""Compute the desired state and the control loop's decisions. No clock, logging or I/O."""
