"""netqos shares a node's network bandwidth between the priority levels L0, L1 and L2."""

from netqos import deprecated

__version__ = "0.10.0"

deprecated.install()
