"""Encode the control loop's inputs and decisions, and replay them."""
