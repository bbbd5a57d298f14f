"""Find duplicates and contradictions across the keys and files of the merged configuration.

Checks that need the node's total are in `netqos.engine.node.policy`.
"""

from __future__ import annotations

from collections.abc import Iterator

from netqos.errors import Rejected
from netqos.model.inputs import Amount, LevelPolicy, Percent
from netqos.model.levels import Direction, Level
from netqos.model.quantities import MIN_TOTAL_BPS, format_amount, format_bandwidth
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, Issue, Path
from netqos.parsing.network import parse_address
from netqos.parsing.scalars import format_duration
from netqos.parsing.yaml import Node
from netqos.settings.convert import level_policies
from netqos.settings.locations import levels_path
from netqos.settings.schema import BandwidthSection, Config, NodeSection
from netqos.settings.values import Bound

MAX_GUARANTEED_PERCENT = 99

_SHAPES = ("levels", "networkQOSStrategy", "resourceQOSStrategy")
_MATCHES = ("addresses", "cgroup", "unit")

Values = Iterator[tuple[Path, str]]


def check_tree(root: Node) -> Iterator[Issue]:
    """Find duplicates and mutually exclusive keys.

    Values of the wrong type are skipped, so the tree does not have to be valid.
    """
    yield from _duplicates(root, _names(root, ("node", "uplinks")), "uplink")
    yield from _duplicates(root, _strings(root, ("backends",)), "backend")
    yield from _duplicates(root, _names(root, ("workloads",)), "workload name")
    yield from _duplicates(root, _addresses(root), "address")
    for key in ("cgroup", "unit"):
        yield from _duplicates(root, _matched(root, key), key)
    yield from _check_matches(root)
    yield from _check_shapes(root)


def check_values(config: Config) -> Iterator[Issue]:
    """Find contradictions between individually valid values."""
    yield from _check_backends(config)
    yield from _check_loop(config)
    yield from _check_totals(config)
    yield from _check_levels(config)
    yield from _check_default_levels(config)


def _duplicates(root: Node, values: Values, what: str) -> Iterator[Issue]:
    first: dict[str, Path] = {}
    for path, value in values:
        if value not in first:
            first[value] = path
            continue
        mark = root.locate(first[value])
        yield Issue(
            code=Code.POLICY,
            path=path,
            message=f"duplicate {what} {format_value(value)}, first used in {mark.file} line {mark.line}",
            hint="remove or rename one of them",
        )


def _strings(root: Node, path: Path) -> Values:
    for index, node in enumerate(root.items_at(path)):
        if isinstance(node.value, str):
            yield (*path, index), node.value


def _names(root: Node, path: Path) -> Values:
    """Yield each list item's `name`, or the item itself if it is a string."""
    for index, node in enumerate(root.items_at(path)):
        name = node.get("name") or node
        if isinstance(name.value, str):
            yield ((*path, index) if name is node else (*path, index, "name")), name.value


def _matched(root: Node, key: str) -> Values:
    for index, node in enumerate(root.items_at(("workloads",))):
        match_node = node.get("match", key)
        if match_node is not None and isinstance(match_node.value, str):
            yield ("workloads", index, "match", key), match_node.value


def _addresses(root: Node) -> Values:
    for index in range(len(root.items_at(("workloads",)))):
        for path, text in _strings(root, ("workloads", index, "match", "addresses")):
            try:
                yield path, parse_address(text)
            except Rejected:
                continue


def _check_matches(root: Node) -> Iterator[Issue]:
    for index, node in enumerate(root.items_at(("workloads",))):
        match = node.get("match")
        if match is None or not isinstance(match.value, dict):
            continue
        given = [key for key in _MATCHES if key in match.value and match.value[key].value is not None]
        if len(given) != 1:
            yield Issue(
                code=Code.POLICY,
                path=("workloads", index, "match"),
                message=(
                    f"{' and '.join(given) or 'nothing'} given; allowed: exactly "
                    f"one of {join_alternatives(_MATCHES)}"
                ),
                hint="use a separate workload for each" if given else "add one of them",
            )


def _check_shapes(root: Node) -> Iterator[Issue]:
    policy = root.get("policy")
    shape_keys = [
        key for key in _SHAPES if policy is not None and (node := policy.get(key)) and node.value is not None
    ]
    for key in shape_keys[1:]:
        mark = root.locate(("policy", shape_keys[0]))
        yield Issue(
            code=Code.TWO_SHAPES,
            path=("policy", key),
            message=f"a second policy format; {shape_keys[0]} is set in {mark.file} line {mark.line}; allowed: one",
            hint="remove one of them",
        )


def _check_backends(config: Config) -> Iterator[Issue]:
    shapers = [name for name in ("auto", "tc", "ebpf") if name in config.backends]
    if len(shapers) > 1:
        yield Issue(
            code=Code.BACKEND,
            path=("backends",),
            message=f"{' and '.join(shapers)} together would shape every packet twice; allowed: one of them",
            hint="list only the backend to use; when it changes, netqosd removes the other one's objects",
        )


def _check_loop(config: Config) -> Iterator[Issue]:
    loop = config.loop
    if loop.contended_interval > loop.interval:
        actual = format_duration(loop.contended_interval)
        maximum = format_duration(loop.interval)
        message = f"{actual} is over interval ({maximum}); allowed: up to that"
        yield _issue(("loop", "contendedInterval"), message, hint="lower it, or raise interval")
    if loop.enter_backlogged > loop.enter:
        actual = _percent(loop.enter_backlogged)
        maximum = _percent(loop.enter)
        message = f"{actual} of the total is over enter ({maximum}); allowed: up to that"
        yield _issue(("loop", "enterBacklogged"), message, hint="lower it, or raise enter")
    if loop.leave >= loop.enter_backlogged:
        low = f"{_percent(loop.enter_backlogged)}"
        message = f"{_percent(loop.leave)} of the total is not under enterBacklogged ({low}); allowed: less than that"
        yield _issue(("loop", "leave"), message, hint="lower it, so that contention does not flap")


def _check_totals(config: Config) -> Iterator[Issue]:
    if config.node.allow_small_total:
        return
    for path, bps in _totals(config.node):
        if bps is not None and bps < MIN_TOTAL_BPS:
            smallest = format_bandwidth(MIN_TOTAL_BPS)
            message = f"{format_bandwidth(bps)} is too small for a total; allowed: {smallest} or more"
            yield _issue(path, message, hint="write 1G for a gigabit, or set node.allowSmallTotal")


def _totals(node: NodeSection) -> Iterator[tuple[Path, int | None]]:
    if isinstance(node.baseline, int):
        yield ("node", "baseline"), node.baseline
    for index, pool in enumerate(node.pools):
        yield ("node", "pools", index, "bandwidth", "tx"), pool.bandwidth.tx
        yield ("node", "pools", index, "bandwidth", "rx"), pool.bandwidth.rx
        if isinstance(pool.baseline, int):
            yield ("node", "pools", index, "baseline"), pool.baseline
    sections: list[tuple[Path, BandwidthSection]] = [(("node", "bandwidth"), node.bandwidth)]
    sections += [
        (("node", "uplinks", index, "bandwidth"), uplink.bandwidth)
        for index, uplink in enumerate(node.uplinks or ())
    ]
    for path, section in sections:
        for direction, total in (("tx", section.tx), ("rx", section.rx)):
            yield (*path, direction), None if total is None else total[0]


def _check_levels(config: Config) -> Iterator[Issue]:
    policies = level_policies(config.policy)
    paths: dict[Level, Path] = {level: ("policy", "levels", level.name.lower()) for level in Level}
    for level, policy in policies.items():
        yield from _check_order(policy, paths[level])
    for direction in Direction:
        yield from _check_sum(policies, direction)


def _check_default_levels(config: Config) -> Iterator[Issue]:
    for index, entry in enumerate(config.policy.namespaces or ()):
        if entry.default_level is None or entry.levels is None:
            continue
        if entry.default_level not in entry.levels:
            allowed = join_alternatives([level.name.lower() for level in entry.levels]) or "none"
            message = (
                f"{entry.default_level.name.lower()} is not among the entry's levels; allowed: {allowed}"
            )
            path = ("policy", "namespaces", index, "defaultLevel")
            yield _issue(path, message, hint="add it to levels, or choose another default")


def _check_order(policy: LevelPolicy, path: Path) -> Iterator[Issue]:
    for direction in Direction:
        low = policy.guarantee[direction]
        high = policy.ceiling[direction]
        if _is_over(low, high) and low is not None and high is not None:
            message = f"{format_amount(low)} is over {direction.value}Max ({format_amount(high)}); allowed: up to that"
            yield _issue((*path, f"{direction.value}Min"), message, hint="lower it, or raise the maximum")


def _is_over(low: Amount | None, high: Amount | None) -> bool:
    if isinstance(low, Percent) and isinstance(high, Percent):
        return low.value > high.value
    return isinstance(low, int) and isinstance(high, int) and low > high


def _check_sum(policies: dict[Level, LevelPolicy], direction: Direction) -> Iterator[Issue]:
    """Check that the percentages of L1 and L2 leave 1% for L0. The engine checks quantities against the total."""
    amounts = {
        level: policies[level].guarantee[direction] for level in (Level.L1, Level.L2) if level in policies
    }
    shares = {level: share for level, share in amounts.items() if isinstance(share, Percent) and share.value}
    total = sum(share.value for share in shares.values())
    if total > MAX_GUARANTEED_PERCENT:
        message = (
            f"l1 and l2 are guaranteed {format_amount(Percent(total))} "
            f"together; allowed: {MAX_GUARANTEED_PERCENT}%"
        )
        path = levels_path(max(shares, key=lambda level: level.value), direction, Bound.GUARANTEE)
        yield _issue(path, message, hint="leave l0 at least 1%")


def _percent(share: float) -> str:
    return f"{round(share * 100, 6):g}%"


def _issue(path: Path, message: str, *, hint: str) -> Issue:
    return Issue(code=Code.POLICY, path=path, message=message, hint=hint)
