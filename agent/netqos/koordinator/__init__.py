"""Parsers for Koordinator's pod annotations and NodeSLO. No I/O."""
