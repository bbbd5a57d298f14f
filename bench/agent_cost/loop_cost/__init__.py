"""loop-cost: the CPU time of the whole daemon, beside an earlier commit."""
