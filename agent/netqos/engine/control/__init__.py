"""The control loop's allocation algorithm, as a pure step function."""
