"""The HTTP servers: the status API on a Unix socket, and metrics and probes on TCP."""
