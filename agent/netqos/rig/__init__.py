"""A test node built from network namespaces, for the demo, tests and benchmarks. See docs/rig.md."""
