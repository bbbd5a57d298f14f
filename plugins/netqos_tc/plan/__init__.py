"""Compare desired and observed kernel objects, and order the changes. No I/O."""
