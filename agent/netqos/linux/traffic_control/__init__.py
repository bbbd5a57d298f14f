"""Qdiscs, classes and filters of any kind and owner: their decoders and requests."""
