"""Lines and shaped nodes in network namespaces."""
