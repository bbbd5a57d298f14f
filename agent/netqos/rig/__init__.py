"""A node made of network namespaces, for the demo, the tests and the benchmarks. See docs/rig.md."""
