"""The running daemon.

`supervisor` starts the tasks and `wiring` builds their components. `reconciler` computes the desired state,
a `runner` for each backend applies it and repairs drift (`convergence`, `pending`), and `loop` adjusts ceilings
between reconciles.
"""
