"""Run the BPF programs on single packets."""
