"""What all benchmarks share: options, figures, output files, shapers and loads."""
