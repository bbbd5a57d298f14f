"""Lower the receive windows of batch pods, with the programs of bpf/windows.bpf.c."""
