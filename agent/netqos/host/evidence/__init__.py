"""Find out where the traffic on a pod's device comes from and goes to (docs/bypass.md)."""
