"""Inject faults into a rig: failing proxies, link storms and foreign BPF programs."""
