"""The daemon's inputs: configuration files, Kubernetes and overrides. Each source delivers complete snapshots."""
