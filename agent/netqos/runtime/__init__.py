"""The running daemon.

`supervisor` starts the tasks and `wiring` builds their components. `reconciler` computes the desired state,
`drift_repair` applies it to each backend and repairs drift, and `loop` adjusts ceilings between reconciles.
"""
