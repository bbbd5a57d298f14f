"""Count packets and kernel events on a rig exactly."""
