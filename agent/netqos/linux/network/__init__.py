"""The node's devices, addresses and routes, and which of them belong to a pod."""
