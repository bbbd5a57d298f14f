backends: [ebpf]
