"""Bandwidth quotas: charging workloads, reserving their growth, the resync, and lifetimes."""
