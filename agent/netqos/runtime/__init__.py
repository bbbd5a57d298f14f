"""The running daemon.

`startup` builds the components and starts their tasks. `inputs` feeds `reconciler`, which computes the desired state.
`backends` applies that state and repairs drift, `loop` adjusts ceilings between reconciles, and `monitors` holds the
periodic checks. `status` serves all of it to the status API.
"""
