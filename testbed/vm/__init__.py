"""Debian's kernel in an emulated machine."""
