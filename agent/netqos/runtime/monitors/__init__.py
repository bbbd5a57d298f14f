"""Periodic checks outside the control loop. `base` defines a monitor, and `registry` lists and runs them."""
