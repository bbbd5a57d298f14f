"""Immutable value types shared by all layers. They contain only arithmetic and validation."""
