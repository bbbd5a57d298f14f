"""Read and write qdiscs, classes, filters, links and the nftables table."""
