"""The ledgers of projects, quotas and domains, and how replicas write them concurrently."""
