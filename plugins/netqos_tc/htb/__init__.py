"""Build the HTB tree of one device. No I/O."""
