"""The pod networks, real or modelled."""
