"""Choose, create and run the backends: convergence, retries and the switch from one to another."""
