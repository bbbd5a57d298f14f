"""Readings of counters, and the rates and increases that people see."""
