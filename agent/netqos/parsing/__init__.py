"""Parsers for JSON, YAML and scalar values, with errors that name their place. No I/O."""
