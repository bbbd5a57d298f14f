"""scenarios: random nodes and loads, checked against the manual's promises. docs/benchmarks.md has the method."""
