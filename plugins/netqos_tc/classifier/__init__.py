"""Build the nftables table that assigns packets to HTB classes. No I/O."""
