"""Bandwidth quotas: charging workloads, reserving growth in ledgers, the resync, and lifetimes."""
