"""How terway-qos moves the levels' rates once a second (adjust_rate in its bpf/qos_tc.c).

It counts in whole megabytes per second. A rate of 0 is not enforced, and all three start there.
"""

MEGABYTE = 1_000_000
SEEN = 8.05 / 9
"""Its average reads eight of its nine samples, and the bytes of the current one (get_average_rate)."""


def adjusted(rates, config, traffic):
    """Return the next rates of L0, L1 and L2, given a `GlobalConfig` and the bytes of the last second."""
    rates = [rate // MEGABYTE for rate in rates]
    spare = config.hw // MEGABYTE - int(traffic * SEEN) // MEGABYTE
    if spare < 0:
        # L0's own values never reach the kernel (WriteGlobalConfig in its pkg/bpf/maps.go).
        floors = (config.hw - config.l1_min - config.l2_min, config.l1_min, config.l2_min)
        _move(rates, reversed(list(enumerate(floors))), spare)
    else:
        _move(rates, enumerate((config.hw, config.l1_max, config.l2_max)), spare)
    return [rate * MEGABYTE for rate in rates]


def _move(rates, bounds, amount):
    """Spend `amount` on moving each level to its bound in turn. A rate beyond its bound goes there for free."""
    sign = 1 if amount > 0 else -1
    for level, bound in bounds:
        if not amount:
            return
        distance = bound // MEGABYTE - rates[level]
        moved = sign * min(sign * distance, sign * amount)
        rates[level] += moved
        amount -= moved if sign * moved > 0 else 0
