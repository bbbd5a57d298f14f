"""The options, the view of the cluster and the metrics, which every feature receives as one context."""
