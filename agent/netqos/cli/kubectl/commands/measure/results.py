"""Work out what a link carried in one direction, and what limited that. Rates are bits per second."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from netqos.cli.client import Json, Problem
from netqos.cli.kubectl.commands.measure.run import Readings
from netqos.cli.output.decisions import short
from netqos.model.levels import Direction
from netqos.model.traffic import counter_increase, wire_bytes

LINK = "link"
"""The value of `limited_by` if nothing but the node's link explains the rate."""

REACHED, ROUGHLY_REACHED = 0.95, 0.7
"""The fraction from which a setting counts as the limit: with a queue, and with a policer or terway-qos."""

MAX_CPU_SHARE, MAX_STALLED_SHARE = 0.75, 0.3
"""Above these, a CPU is too busy, or the flows waited too long for their own ends instead of for the network."""

MIN_ON_UPLINKS = 0.8
"""The uplinks must have counted this fraction of the load."""

MAX_OTHER_SHARE, MAX_LOSS_SHARE = 0.1, 0.1
"""Other pods' egress counts as sent. With both more of it and more losses than this, what arrived is unknown."""

MIN_SUM_ALONE = 1.1
"""The peers share a bottleneck if their rates alone add up to this multiple of their rate together."""

MAX_CHANGE_ALONE = 0.2
"""They also do if other pods take up what one leaves: the uplinks' rate changes by less than this part of the load."""

MIN_LOAD_BPS = 100_000

_FRAME_BITS = 8 * 1514


@dataclass(frozen=True, slots=True, kw_only=True)
class _Rates:
    """`own_bps` arrived of the load, of which `loss_share` was sent again. `uplinks_bps` is all that they counted."""

    own_bps: float
    loss_share: float
    uplinks_bps: float
    carried_bps: float


def direction_result(readings: Readings, direction: Direction) -> Json:
    """Return one direction of the command's output."""
    together, *alone = (number for number, step in enumerate(readings.steps) if step.direction is direction)
    rates = _rates(readings, together, direction)
    by_peer = {readings.steps[number].peers[0]: _rates(readings, number, direction) for number in alone}
    # A slow peer's own link is full too, so the requests to the faster one show this node's queue.
    fastest = max(by_peer, key=lambda peer: by_peer[peer].own_bps, default=readings.steps[together].peers[0])
    limits = (
        *_settings(readings, direction, rates),
        *_machines(readings, together),
        *_path(readings, direction, rates, list(by_peer.values())),
    )
    limited_by, reason = next(iter(limits), (LINK, ""))
    return {
        "carried_bps": round(rates.carried_bps),
        "total_bps": readings.before["directions"][direction.value]["total_bps"],
        "limited_by": limited_by,
        "reason": reason,
        "request_idle_s": _percentiles(readings.requests_s[fastest][0]),
        "request_loaded_s": _percentiles(readings.requests_s[fastest][together]),
    }


def _rates(readings: Readings, number: int, direction: Direction) -> _Rates:
    loads = [by_step[number] for by_step in readings.loads.values()]
    own_bps = sum(load["rate_bps"] for load in loads)
    if own_bps < MIN_LOAD_BPS:
        peers = " and ".join(readings.steps[number].peers)
        raise Problem(
            f"small requests pass, but almost no {direction.pod_word} with {peers}",
            hint="check the MTU of the pod network, and whether a flood fills the link",
        )
    loss_share = sum(load["loss_share"] * load["rate_bps"] for load in loads) / own_bps
    first, last = readings.uplinks[number]
    uplink_bytes = sum(
        wire_bytes(
            *map(counter_increase, counters, last[direction.value].get(name, counters)),
            mtu=readings.mtus[name],
        )
        for name, counters in first[direction.value].items()
    )
    uplinks_bps = 8 * uplink_bytes / max(last["at_s"] - first["at_s"], readings.steps[number].seconds / 2)
    # An uplink also counts the egress that the line then drops. All traffic in that queue loses about the same share.
    arrived_bps = uplinks_bps * (1 - loss_share) if direction is Direction.TX else uplinks_bps
    return _Rates(
        own_bps=own_bps, loss_share=loss_share, uplinks_bps=uplinks_bps, carried_bps=max(own_bps, arrived_bps)
    )


def _settings(readings: Readings, direction: Direction, rates: _Rates) -> Iterator[tuple[str, str]]:
    """Yield the settings that the load reached."""
    status, limit = readings.after, readings.load_pod["limits"][direction.pod_word]
    is_enforcing = status["mode"] == "enforce"
    is_exact = all(
        backend["lends"] and backend["modes"].get(direction.value) != "police"
        for backend in status["backends"].values()
    )
    reached = REACHED if is_exact else ROUGHLY_REACHED
    # The capacity estimator can lower the total during the load.
    before, after = readings.before["directions"][direction.value], status["directions"][direction.value]
    if is_enforcing and after["total_bps"] and after["levels"]["L2"]["ceiling_bps"] is not None:
        total_bps = min(before["total_bps"] or math.inf, after["total_bps"])
        headroom_bps = readings.headroom_bps if direction is Direction.RX else 0
        # The losses may be the shaper's own here, which the uplinks have not counted.
        sent_bps = max(rates.own_bps, rates.uplinks_bps)
        if sent_bps >= reached * (total_bps - headroom_bps):
            yield "total", f"the enforced total{' and its headroom' if headroom_bps else ''} held it"
        # Other pods share the ceiling, and their level is not known.
        if sent_bps >= reached * (ceiling_bps := after["levels"]["L2"]["ceiling_bps"]):
            yield "ceiling", f"L2's ceiling of {short(ceiling_bps)} may have held it"
    # A CNI can enforce a limit while the agent observes.
    if limit["bps"] and ROUGHLY_REACHED <= rates.own_bps / limit["bps"] <= 1 / ROUGHLY_REACHED:
        yield "pod-limit", f"the pod's limit of {short(limit['bps'])} ({limit['source']}) held it"
    if (
        limit["packet_rate_enforced"]
        and rates.own_bps >= ROUGHLY_REACHED * limit["packet_rate"] * _FRAME_BITS
    ):
        yield "pod-limit", f"the pod's packet rate of {short(limit['packet_rate'])} held it"


def _machines(readings: Readings, number: int) -> Iterator[tuple[str, str]]:
    """Yield the signs that an end of the flows was too slow."""
    for node, by_step in readings.loads.items():
        load = by_step[number]
        if max(load["cpu_share"], load["softirq_share"]) > MAX_CPU_SHARE:
            yield "cpu", f"a CPU of {node} was fully used"
        if load["stalled_share"] > MAX_STALLED_SHARE:
            yield "cpu", f"the flows from {node} waited for a CPU or for their socket buffers"


def _path(
    readings: Readings, direction: Direction, rates: _Rates, alone: Sequence[_Rates]
) -> Iterator[tuple[str, str]]:
    """Yield the doubts that the load filled this node's link, and not another."""
    peers = [node for node in readings.loads if node != readings.node]
    if rates.uplinks_bps < MIN_ON_UPLINKS * rates.own_bps:
        yield "uplinks", "the load did not pass the node's uplinks"
    if len(readings.mtus) > 1:
        yield "uplinks", "the load may not have filled each of the node's uplinks"
    has_other_traffic = rates.own_bps < (1 - MAX_OTHER_SHARE) * rates.carried_bps
    if direction is Direction.TX and has_other_traffic and rates.loss_share > MAX_LOSS_SHARE:
        yield (
            "other-traffic",
            "other pods sent more than the link carries, and it is unknown how much arrived",
        )
    if not alone:
        yield "peer", f"the limit may be that of {peers[0]}, the only peer"
    elif not _share_a_bottleneck(rates, alone):
        yield (
            "peer",
            f"{' and '.join(peers)} were no faster alone, so the limits may be theirs or each flow's",
        )


def _share_a_bottleneck(together: _Rates, alone: Sequence[_Rates]) -> bool:
    if sum(rates.own_bps for rates in alone) >= MIN_SUM_ALONE * together.own_bps:
        return True
    changes_bps = (abs(rates.carried_bps - together.carried_bps) for rates in alone)
    return max(changes_bps) < MAX_CHANGE_ALONE * together.own_bps


def _percentiles(seconds: Sequence[float]) -> Json:
    ordered = sorted(seconds)
    return {
        f"p{rank}": round(ordered[math.ceil(rank / 100 * len(ordered)) - 1], 6) if ordered else None
        for rank in (50, 95)
    }
