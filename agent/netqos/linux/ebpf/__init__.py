"""Compiled BPF objects: loading with libbpf, maps, and tcx links."""
