"""NodeNetworkPolicy: write each node's NodeSLO, and report the result in the policy's status."""
