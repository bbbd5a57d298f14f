"""Encode and decode qdiscs, classes, filters and the IFB."""
