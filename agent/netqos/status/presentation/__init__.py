"""Turn a snapshot into the responses of the status API and their sentences."""
