"""Watermarks: taint congested nodes and domains, and evict pods from them (docs/cluster/congestion.md)."""
