"""Reads and writes the tc backend's kernel objects: qdiscs, classes, filters, the IFB and the nft table."""
