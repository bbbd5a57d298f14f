"""Snapshots of the daemon's state, and their conversion to the status API's schema."""
