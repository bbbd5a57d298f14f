"""The HTTP servers: the status socket, and metrics and probes on TCP."""
