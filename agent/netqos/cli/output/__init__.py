"""Format command output for a terminal."""
