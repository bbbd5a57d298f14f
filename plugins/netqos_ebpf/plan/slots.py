"""Give each pod, and each rule with a level or a rate, a slot: its clock and counters in the kernel.

A slot stores the name of its owner, so an owner keeps its slot across restarts. Pods get slots before rules do, and
take a rule's if none is free.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from netqos.backend.identity import subject_of
from netqos.backend.marks import mark_of
from netqos.model import host_ingress
from netqos.model.desired import DesiredPod, DesiredState, Team
from netqos.model.health import warning
from netqos.model.inputs import NO_LIMITS
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.rules import Rule, level_of
from netqos_ebpf.kernel.values import (
    FIRST_SLOT,
    MAX_RULES,
    SLOTS,
    Slot,
    SlotRule,
    rules_digest,
)
from netqos_ebpf.plan.objects import Key, Layout, Observed, RulesKey, SlotKey

CAPACITY: Final = SLOTS - FIRST_SLOT

_MAX_OWNER_BYTES: Final = 56  # a slot stores 64, and a rule's owner appends `/tx/63`
_FULL: Final = f"all {CAPACITY} slots for pods and rules are in use"
_FULL_HINT: Final = "run fewer pods or rules on this node"


def owner_of(pod: DesiredPod) -> str:
    """Return the name under which the kernel knows a pod: its UID, or a digest of a long one."""
    encoded = pod.uid.encode(errors="surrogateescape")
    is_plain = len(encoded) <= _MAX_OWNER_BYTES and pod.uid.isprintable()
    return pod.uid if is_plain else f"sha256:{hashlib.sha256(encoded).hexdigest()[:40]}"


def is_shaped_by_flow(pod: DesiredPod, desired: DesiredState) -> bool:
    """Check whether a workload receives on the host's network, and has a level, limit or rule to apply there."""
    return host_ingress.is_shaped(pod, desired) or (pod.host_network and bool(pod.rules.rx))


def add_slots(desired: DesiredState, pods: Sequence[DesiredPod], observed: Observed, layout: Layout) -> None:
    """Add the slots and rules of `pods` to the layout, with a finding for each that gets no slot."""
    existing = {slot.owner: number for number, slot in observed.slots.items()}
    owners = _by_precedence(pods, existing, kept={} if desired.complete else observed.slots)
    numbers = _allocate(owners[:CAPACITY], existing)
    displaced = [existing[owner] for owner in owners[CAPACITY:] if owner in existing]
    layout.displaced = frozenset(_keys_of_rules(displaced, observed.slots))
    layout.team_queues = _team_queues(pods, observed)
    for pod in pods:
        number = numbers.get(owner_of(pod))
        if number is None:
            message = f"not enforced: {_FULL}; its traffic counts as unclassified"
            layout.findings.append(warning("not-enforced-no-slot", subject_of(pod), message, hint=_FULL_HINT))
            continue
        level = PerDirection(tx=pod.level, rx=pod.level)
        limits_local = desired.limits_within_node and pod.limits_bps != NO_LIMITS
        slot = Slot(
            owner=owner_of(pod),
            level=level,
            limit_bps=pod.limits_bps,
            packet_rate=pod.packet_rates,
            burst_bytes=pod.burst_bytes,
            limits_local=limits_local,
            by_flow=is_shaped_by_flow(pod, desired),
            is_overloading=pod.uid in desired.overloading,
            mark=mark_of(pod, pod.level, desired),
        )
        slot = _in_team(slot, pod, pod.level, layout)
        layout.add(SlotKey(number), slot, subject_of(pod))
        layout.pods[number] = pod
        for direction in Direction:
            if pod.rules[direction]:
                _add_rules(pod, RulesKey(number, direction), numbers, layout, desired=desired)


def _by_precedence(
    pods: Sequence[DesiredPod], existing: Mapping[str, int], *, kept: Mapping[int, Slot]
) -> list[str]:
    """List the owners that need a slot: all pods, then the rules that have one, then new rules.

    The owners of the `kept` slots count too, because a missing source may still list them.
    """
    by_need = sorted(pods, key=lambda pod: (owner_of(pod) not in existing, not pod.is_limited))
    rule_owners = [owner for pod in by_need for owner in _rule_owners(pod)]
    owners = (
        *(slot.owner for slot in kept.values() if not slot.parent),
        *map(owner_of, by_need),
        *(owner for owner in rule_owners if owner in existing),
        *(slot.owner for slot in kept.values()),
        *rule_owners,
    )
    return list(dict.fromkeys(owners))


def _keys_of_rules(numbers: Sequence[int], slots: Mapping[int, Slot]) -> Iterator[Key]:
    """Yield each of these slots that is a rule's, and the list of rules that selects it."""
    for number in numbers:
        slot = slots[number]
        if slot.direction is not None:
            yield SlotKey(number)
            yield RulesKey(slot.parent, slot.direction)


def _allocate(owners: Sequence[str], existing: Mapping[str, int]) -> dict[str, int]:
    """Number the owners in order, while numbers are free.

    A number that this plan frees is not reused before the next, so that no packet is charged to another owner.
    """
    used = set(existing.values())
    free = (number for number in range(FIRST_SLOT, SLOTS) if number not in used)
    numbers = {owner: existing.get(owner) or next(free, 0) for owner in owners}
    return {owner: number for owner, number in numbers.items() if number}


def _team_queues(pods: Sequence[DesiredPod], observed: Observed) -> dict[Team, int]:
    """Number the teams' virtual queues. One that a pod already uses is kept; 0 means none is left.

    There are more numbers than slots, so that can only last until the next plan.
    """
    existing = {slot.owner: slot for slot in observed.slots.values() if slot.shared_queue}
    used = {slot.shared_queue for slot in existing.values()}
    free = (number for number in range(1, SLOTS) if number not in used)
    queues: dict[Team, int] = {}
    owners: dict[int, Team] = {}
    for pod in pods:
        if team := pod.team:
            slot = existing.get(owner_of(pod))
            number = slot.shared_queue if slot is not None and slot.level.tx is pod.level else 0
            is_own = owners.setdefault(number, team) == team
            queues[team] = queues.get(team) or (number if is_own else 0)
    return {team: number or next(free, 0) for team, number in queues.items()}


def _in_team(slot: Slot, pod: DesiredPod, level: Level, layout: Layout) -> Slot:
    """Put the slot of a pod or of its rule below the pod's shared limit, unless the slot is in another level."""
    if pod.team is None or level is not pod.level or not layout.team_queues[pod.team]:
        return slot
    shared_bps = PerDirection(tx=pod.shared_bps(Direction.TX), rx=pod.shared_bps(Direction.RX))
    return replace(slot, shared_bps=shared_bps, shared_queue=layout.team_queues[pod.team])


def _needs_slot(pod: DesiredPod, direction: Direction, rule: Rule) -> bool:
    has_rate = rule.minimum_bps is not None or rule.maximum_bps is not None
    return has_rate or level_of(rule, pod.level, pod.limits_bps[direction]) is not pod.level


def _rule_owner(pod: DesiredPod, direction: Direction, index: int) -> str:
    return f"{owner_of(pod)}/{direction.value}/{index}"


def _rule_owners(pod: DesiredPod) -> Iterator[str]:
    for direction in Direction:
        for index, rule in enumerate(pod.rules[direction][:MAX_RULES]):
            if _needs_slot(pod, direction, rule):
                yield _rule_owner(pod, direction, index)


def _add_rules(
    pod: DesiredPod, key: RulesKey, numbers: Mapping[str, int], layout: Layout, *, desired: DesiredState
) -> None:
    """Add one direction's rules. The traffic of a rule without a slot stays in its pod's, under the pod's limit."""
    direction = key.direction
    given = pod.rules[key.direction]
    problem = f"only the first {MAX_RULES} are supported" if len(given) > MAX_RULES else ""
    rules = []
    for index, rule in enumerate(given[:MAX_RULES]):
        owner = _rule_owner(pod, direction, index)
        number = numbers.get(owner, 0)
        if number:
            level = level_of(rule, pod.level, pod.limits_bps[direction])
            slot = Slot(
                owner=owner,
                level=PerDirection(tx=level, rx=level),
                limit_bps=_only(direction, rule.maximum_bps),
                minimum_bps=_only(direction, rule.minimum_bps),
                parent=key.slot,
                direction=direction,
                is_overloading=pod.uid in desired.overloading and direction is Direction.RX,
                mark=mark_of(pod, level, desired) if direction is Direction.TX else None,
            )
            layout.add(SlotKey(number), _in_team(slot, pod, level, layout), subject_of(pod))
            layout.rule_slots[number] = key.slot, index
        elif _needs_slot(pod, direction, rule):
            problem = _FULL
        rules.append(SlotRule(matches=rule.matches, slot=number, dscp=rule.dscp))
    layout.rules[key] = tuple(rules)
    layout.add(key, rules_digest(rules), subject_of(pod))
    if problem:
        message = f"not enforced: some of its {direction.pod_word} rules; {problem}"
        layout.findings.append(
            warning(f"not-enforced-rules-{direction.pod_word}", subject_of(pod), message, hint=_FULL_HINT)
        )


def _only(direction: Direction, bps: int | None) -> PerDirection[int | None]:
    if not bps:
        return NO_LIMITS
    return PerDirection(tx=bps, rx=None) if direction is Direction.TX else PerDirection(tx=None, rx=bps)
