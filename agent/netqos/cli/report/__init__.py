"""netqosctl report: one self-contained HTML page about a live daemon, a recording or a simulation."""
