"""Load, pin and attach the BPF programs, and read and write their maps. The C sources are in `bpf/`."""
