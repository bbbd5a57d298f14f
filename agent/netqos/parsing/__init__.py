"""Parsers for JSON, YAML and scalar values, with errors that give their location. No I/O."""
