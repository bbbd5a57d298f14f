"""The control loop's thread: sample the counters, run a step, write the ceilings."""
