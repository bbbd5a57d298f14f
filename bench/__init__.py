"""Benchmarks. Each published figure is reproduced by one command."""
