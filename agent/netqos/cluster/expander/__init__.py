"""The gRPC expander for the cluster autoscaler, and its CapacityQuotas (docs/cluster/autoscaler.md)."""
