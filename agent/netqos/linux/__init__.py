"""Access to netlink, nftables and bpf(2), shared by the agent and the in-tree backends."""
