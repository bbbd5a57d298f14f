"""A fluid model of HTB and TCP, which `netqosctl simulate` and the property tests use."""
