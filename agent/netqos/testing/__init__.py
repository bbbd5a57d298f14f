"""The test kit for backend authors: fakes, state builders and the contract suite."""
