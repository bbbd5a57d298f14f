"""The cluster controller: admission, quotas, node policies and placement."""
