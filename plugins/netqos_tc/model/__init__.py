"""Values that describe the backend's kernel objects. No I/O."""
