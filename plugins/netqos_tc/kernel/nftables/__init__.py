"""Read and write the managed nft tables."""
