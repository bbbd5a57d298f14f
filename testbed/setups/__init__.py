"""Nodes and loads that a benchmark measures and a test asserts on."""
