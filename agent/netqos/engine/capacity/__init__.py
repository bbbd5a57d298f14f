"""Estimate the bottleneck bandwidth beyond an uplink. See docs/capacity.md for its known misses."""
