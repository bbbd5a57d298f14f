"""Upstream programs from conda-forge."""
