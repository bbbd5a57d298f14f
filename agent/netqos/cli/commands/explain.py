"""netqosctl explain: trace a pod's level and limits from their inputs to the kernel's counters."""

from __future__ import annotations

from netqos.cli.client import Json
from netqos.cli.commands.base import Call, print_response
from netqos.cli.output.decisions import short
from netqos.cli.output.evidence import verdict_span
from netqos.cli.output.findings import show_findings
from netqos.cli.output.format import count, cut_middle, rate, size, span
from netqos.cli.output.screen import Column, Screen, Span
from netqos.cli.output.summary import DIRECTION_NAMES, author, enforcers, full_name
from netqos.model.host_ingress import DOWNLOADS_UID

VERDICT_STYLE = {"used": "good", "rejected": "bad", "shadowed": "dim", "absent": "dim"}
CHOICES = (
    Column(head="verdict"),
    Column(head="input"),
    Column(head="value", flexible=True),
    Column(head="reason", below=True),
)
ENFORCED = (
    Column(head="what"),
    Column(head="direction"),
    Column(head="enforced"),
    Column(head="reason", below=True),
)
CURRENT = (
    Column(head="device"),
    Column(head="direction"),
    Column(head="RATE (1s MEAN)", right=True),
    Column(head="queue"),
    Column(head="guarantee", right=True),
    Column(head="ceiling", right=True),
)
COUNTERS = (
    Column(head="direction"),
    Column(head="sent", right=True),
    Column(head="packets", right=True),
    Column(head="dropped", right=True),
    Column(head="backlog", right=True),
    Column(head="counted by", below=True),
)
RULES = (
    Column(head="direction"),
    Column(head="rule", right=True),
    Column(head="matches", flexible=True, wraps=True),
    Column(head="level"),
    Column(head="dscp", right=True),
    Column(head="minimum", right=True),
    Column(head="maximum", right=True),
    Column(head="not enforced", below=True),
)


def run(call: Call) -> int:
    """Explain one pod."""
    return print_response(call, "explain", call.client.get("/v1/explain", pod=call.arguments.pod), show)


def show(screen: Screen, answer: Json) -> None:
    """Print the explanation as text."""
    pod = answer["pod"]
    if answer["summary"]:
        screen.prose(answer["summary"])
        screen.line()
    if pod["uid"] == DOWNLOADS_UID:
        is_shaped = any(item["enforced"] for item in answer["enforcement"])
        screen.prose(
            Span(pod["name"], "head"),
            f"  {pod['level'] if is_shaped else 'not shaped'}  the host's own downloads, such as image pulls",
            hang=2,
        )
        _show_level(screen, answer)
    else:
        _show_inputs(screen, answer)
    _tables(screen, answer)
    show_findings(screen, answer["findings"])


def _show_level(screen: Screen, answer: Json) -> None:
    _section(screen, f"level {answer['pod']['level']} from {answer['pod']['level_source']}")
    screen.table(CHOICES, [_choice(choice) for choice in answer["choices"]["level"]], indent=2)


def _show_inputs(screen: Screen, answer: Json) -> None:
    pod = answer["pod"]
    screen.prose(Span(full_name(pod), "head"), f"  {pod['level']}  uid {pod['uid']}", hang=2)
    addresses = ", ".join(pod["addresses"]) or "none"
    screen.prose(f"  addresses {addresses}", hang=4)
    cgroup = f"  cgroup {pod['cgroup'] or 'unknown'}"
    screen.line(cut_middle(cgroup, screen.columns or len(cgroup), screen.mark))
    if answer["mode"] == "observe":
        _show_observing(screen, pod)
    if answer["override"] is not None:
        _show_override(screen, answer["override"])
    _show_level(screen, answer)
    for direction in ("egress", "ingress"):
        limit = pod["limits"][direction]
        caveat = "" if limit["enforced_by"] else ", not enforced"
        text = f"{rate(limit['bps'])} from {limit['source']}{caveat}" if limit["bps"] else "none"
        _section(screen, f"{direction} limit {text}")
        screen.table(CHOICES, [_choice(choice) for choice in answer["choices"][direction]], indent=2)
        if limit["shared_bps"]:
            _show_shared_limit(screen, answer, direction)
    for extra in answer["extras"]:
        unit = "bytes" if extra["what"] == "burst" else "packets/s"
        text = f"{short(extra['value'])} {unit} from {extra['source']}" if extra["value"] else "none"
        _section(screen, f"{extra['direction']} {extra['what']} {text}")
        screen.table(CHOICES, [_choice(choice) for choice in extra["choices"]], indent=2)


def _show_shared_limit(screen: Screen, answer: Json, direction: str) -> None:
    pod = answer["pod"]
    limit = pod["limits"][direction]
    enforced = {(item["what"], item["direction"]) for item in answer["enforcement"] if item["enforced"]}
    caveat = "" if ("shared limit", direction) in enforced else ", not enforced"
    _section(screen, f"{direction} shared limit {rate(limit['shared_bps'])} from policy.namespaces{caveat}")
    held = limit["shared_throttled_share"]
    verb = "would have held" if answer["mode"] == "observe" else "held"
    screen.prose(
        f"  for all {pod['level']} pods of namespace {pod['namespace']} on this node",
        Span(f"; it {verb} this pod back for {held:.0%} of the last minute" if held else "", "warn"),
        hang=2,
    )


def _tables(screen: Screen, answer: Json) -> None:
    if answer["rules"]:
        _section(screen, "rules")
        screen.table(RULES, [_rule(rule) for rule in answer["rules"]], indent=2)
    _section(screen, "enforcement")
    screen.table(
        ENFORCED,
        [_enforced(enforcement, answer["findings"]) for enforcement in answer["enforcement"]],
        indent=2,
    )
    screen.prose("  ", Span(f"of {answer['scope']}", "dim"), hang=2)
    _show_evidence(screen, answer["pod"])
    if answer["now"]:
        _section(screen, f"level {answer['pod']['level']} now")
        screen.table(CURRENT, [_current(unit) for unit in answer["now"]], indent=2)
        for unit in answer["now"]:
            screen.prose(
                "  ", Span(unit["device"], "head"), "  ", unit["summary"] or unit["reason_text"], hang=4
            )
    if answer["pod"]["counters"]:
        _section(screen, "counters")
        screen.table(COUNTERS, [_counter(counter) for counter in answer["pod"]["counters"]], indent=2)
    if answer["paths"]:
        _section(screen, "path on this node")
        for path in answer["paths"]:
            _show_path(screen, path)


def _show_evidence(screen: Screen, pod: Json) -> None:
    if pod["evidence"] and pod["uid"] != DOWNLOADS_UID:
        _section(screen, "evidence from its traffic")
        for direction, entry in pod["evidence"].items():
            detail = f": {entry['detail']}" if entry["detail"] else ""
            screen.prose(f"  {direction:<8} ", verdict_span(entry["verdict"]), detail, hang=11)


def _section(screen: Screen, head: str) -> None:
    screen.line()
    screen.prose(Span(head, "head"), hang=2)


def _show_observing(screen: Screen, pod: Json) -> None:
    notes = [
        f"its {direction} was above the limit for {limit['throttled_share']:.0%} of the last minute"
        for direction, limit in pod["limits"].items()
        if limit["throttled_share"]
    ]
    notes.append(
        "its counters include traffic within the node"
        if pod["counters"]
        else "it has no device of its own, so its traffic is not measured"
    )
    screen.prose("  ", Span("observing", "warn"), f": {'; '.join(notes)}", hang=4)


def _show_override(screen: Screen, override: Json) -> None:
    reason = f": {override['reason']}" if override["reason"] else ""
    left = span(override["expires_in_s"])
    text = f"overridden for {left} more by {author(override)}"
    screen.prose("  ", Span(text, "warn"), reason, hang=4)


def _choice(choice: Json) -> list[Span | str]:
    verdict = Span(choice["verdict"], VERDICT_STYLE.get(choice["verdict"], ""))
    return [verdict, choice["source"], choice["value"], choice["reason"]]


def _enforced(enforcement: Json, findings: list[Json]) -> list[Span | str]:
    verdict = (
        Span(f"by {', '.join(enforcers(enforcement['by'], findings))}", "good")
        if enforcement["enforced"]
        else Span("no", "warn")
    )
    return [enforcement["what"], enforcement["direction"], verdict, enforcement["reason"]]


def _current(unit: Json) -> list[Span | str]:
    return [
        unit["device"],
        unit["direction"],
        short(unit["mean_rate_bps"]),
        Span("yes", "warn") if unit["mean_backlogged"] else "",
        short(unit["guarantee_bps"]),
        short(unit["ceiling_bps"]),
    ]


def _counter(counter: Json) -> list[Span | str]:
    return [
        DIRECTION_NAMES[counter["direction"]]
        + ("" if counter["rule"] is None else f" rule {counter['rule']}"),
        size(counter["sent_bytes"]),
        str(counter["sent_packets"]),
        Span(str(counter["drops"]), "warn" if counter["drops"] else ""),
        size(counter["backlog_bytes"]),
        counter["where"],
    ]


def _show_path(screen: Screen, path: Json) -> None:
    """Print a packet path: its steps, the matching classifier entries and its traffic."""
    screen.prose(f"  {path['direction']:<8} ", " -> ".join(path["steps"]), hang=13)
    matched = (
        f"matched by {', '.join(path['claims'])}; " if path["claims"] else "no classifier entry matches; "
    )
    screen.prose(" " * 11, Span(matched, "dim"), _path_traffic(path), hang=13)


def _path_traffic(path: Json) -> Span:
    delta = path["moved"]
    if not path["used"]:
        return Span("no packets yet", "warn")
    if delta is None:
        return Span("used", "good")
    drops = f", {count(delta['drops'], 'packet')} dropped" if delta["drops"] else ""
    amount = f"{size(delta['sent_bytes'])} in {count(delta['sent_packets'], 'packet')}{drops}"
    style = "good" if delta["sent_packets"] else "dim"
    return Span(f"{amount} since the last query {span(delta['seconds'])} ago", style)


def _rule(rule: Json) -> list[Span | str]:
    dscp = "-" if rule["dscp"] is None else str(rule["dscp"])
    return [
        rule["direction"],
        str(rule["number"]),
        " and ".join(rule["matches"]) or "everything",
        rule["level"] or "-",
        dscp,
        short(rule["minimum_bps"]),
        short(rule["maximum_bps"]),
        Span(rule["not_enforced"], "warn"),
    ]
