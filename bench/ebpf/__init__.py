"""Benchmarks of the ebpf backend. Those that need fq run under `./dev vm` on a kernel without it."""
