"""Estimate the bottleneck bandwidth beyond an uplink. See docs/limits.md for its known misses."""
