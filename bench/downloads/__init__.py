"""A service beside the downloads that fill a real node: image pulls, volumes, distant servers and its own level."""
