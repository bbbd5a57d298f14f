"""Detect traffic that bypasses shaping. See docs/bypass.md for its known misses."""
