"""Validate the configuration, build the daemon's components and run them in one of its modes."""
