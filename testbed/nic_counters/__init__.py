"""The counters of real NICs, modelled on a veth."""
