"""netqosctl init: install the configuration, the systemd unit and the man pages on a host."""
