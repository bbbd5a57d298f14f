"""The unit of the rates in a daemon's configuration."""

M = 1_000_000
