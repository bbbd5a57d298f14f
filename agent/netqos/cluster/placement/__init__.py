"""Bandwidth-aware placement on the stock scheduler: node offers, domain ledgers and the binding guard."""
