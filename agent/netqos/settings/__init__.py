"""Parse and validate the configuration files into `Settings`, reporting all problems at once. No I/O."""
