"""The asynchronous API client, informers, Events and leader election."""
