"""The netqos-controller process: flags, listeners, and the supervision of its tasks."""
