"""Detects traffic that bypasses shaping, and foreign rules that overwrite a packet's class."""
