"""netqosctl history: show recent decisions of the control loop and the capacity estimator, and changes of overrides."""

from __future__ import annotations

from operator import itemgetter

from netqos.cli.client import InputRejected, NotFound
from netqos.cli.commands.base import DONE, Call, expect_schema
from netqos.cli.output.decisions import show_decision, show_override_change, show_step
from netqos.cli.output.format import span
from netqos.cli.output.summary import DIRECTION_NAMES

DIRECTIONS = {"egress": "tx", "ingress": "rx"}


def run(call: Call) -> int:
    """Show the decisions that changed something, or all retained ones with --all."""
    arguments = call.arguments
    query = _query(call)
    answer = call.client.get("/v1/history", **query)
    if arguments.unit is not None and not (answer.get("decisions") or answer.get("steps")):
        _require_unit(call, query)
    if arguments.overrides:
        answer |= {"steps": [], "decisions": []}
    if call.wants_json:
        call.screen.json("history", answer)
        return DONE
    with expect_schema():
        entries = [(step["at_s"], show_step, step) for step in answer["steps"]]
        entries += [(change["at_s"], show_override_change, change) for change in answer["overrides"]]
        entries += [(decision["at_s"], show_decision, decision) for decision in answer["decisions"]]
        for _at_s, show, entry in sorted(entries, key=itemgetter(0)):
            show(call.screen, entry)
        if not entries and arguments.overrides:
            call.screen.note(f"no override changed in the last {span(arguments.since)}")
        elif not entries:
            summary = "no decisions" if arguments.all else "no changes"
            hint = "" if arguments.all else "--all also shows decisions that changed nothing"
            call.screen.note(f"{summary} in the last {span(arguments.since)}", hint=hint)
    return DONE


def _query(call: Call) -> dict[str, str]:
    arguments = call.arguments
    query = {"since_s": f"{arguments.since:.6f}"}
    if arguments.overrides and (arguments.direction or arguments.unit or arguments.all):
        raise InputRejected(
            "--overrides lists no decisions",
            hint="omit --direction, --unit and --all, which select decisions",
        )
    if arguments.direction is not None:
        query["direction"] = DIRECTIONS[arguments.direction]
    if arguments.unit is not None:
        query["device"] = arguments.unit
    if not arguments.all:
        query["changes"] = "true"
    return query


def _require_unit(call: Call, query: dict[str, str]) -> None:
    """Raise `NotFound`, listing the known shaping points, if the requested device is not among them."""
    with expect_schema():
        units = _units(call)
    device = query["device"]
    requested_direction = query.get("direction")
    if any(
        device == unit_device and requested_direction in {None, direction} for direction, unit_device in units
    ):
        return
    message = f"no shaped device {device}" + (
        f" in {DIRECTION_NAMES[requested_direction]}" if requested_direction is not None else ""
    )
    if not units:
        hint = "netqosctl status says whether network QoS is on and which backend enforces it"
        raise NotFound(f"{message}: the control loop has not run yet", hint=hint)
    raise NotFound(
        message,
        hint=f"give one of these: {', '.join(f'{DIRECTION_NAMES[w]} {unit_device}' for w, unit_device in units)}",
    )


def _units(call: Call) -> list[tuple[str, str]]:
    """List (direction, device) of every shaping point in the history, and of the uplinks."""
    known = call.client.get("/v1/history")
    units = [(entry["direction"], entry["device"]) for entry in (*known["decisions"], *known["steps"])]
    directions = call.client.get("/v1/status")["directions"]
    units += [("tx", device) for device in directions.get("tx", {}).get("devices", ())]
    return list(dict.fromkeys(units))
