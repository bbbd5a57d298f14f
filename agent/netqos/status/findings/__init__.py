"""Derive findings from a snapshot, and collect them for every output."""
