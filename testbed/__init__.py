"""The control planes, nodes and networks that tests, benchmarks and tools share."""
