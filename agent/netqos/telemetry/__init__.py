"""Logs, metrics, Kubernetes Events and systemd notifications."""
