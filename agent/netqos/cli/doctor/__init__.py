"""Read-only checks of this host for missing features and conflicts."""
