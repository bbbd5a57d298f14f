"""netqosctl history: what the loop and the watch of the paths decided in the last minutes, and why."""

from __future__ import annotations

from operator import itemgetter

from netqos.cli.client import NotFound
from netqos.cli.commands.status import WORDS
from netqos.cli.output.decisions import show_decision, show_step
from netqos.cli.output.findings import DONE, Call, known_shape
from netqos.cli.output.format import span

DIRECTIONS = {"egress": "tx", "ingress": "rx"}


def run(call: Call) -> int:
    """Show the decisions that changed something, or all that are remembered."""
    arguments = call.arguments
    query = {"since_s": f"{arguments.since:.6f}"}
    if arguments.direction is not None:
        query["direction"] = DIRECTIONS[arguments.direction]
    if arguments.unit is not None:
        query["device"] = arguments.unit
    if not arguments.all:
        query["changes"] = "true"
    answer = call.client.get("/v1/history", **query)
    if arguments.unit is not None and not (answer.get("decisions") or answer.get("steps")):
        _require_unit(call, query)
    if call.wants_json:
        call.screen.json("history", answer)
        return DONE
    with known_shape():
        told = [(one["at_s"], show_step, one) for one in answer["steps"]]
        told += [(one["at_s"], show_decision, one) for one in answer["decisions"]]
        for _at_s, show, one in sorted(told, key=itemgetter(0)):
            show(call.screen, one)
        if not told:
            what = "nothing was decided" if arguments.all else "nothing was changed"
            hint = "" if arguments.all else "--all shows what was decided in between too"
            call.screen.say(f"{what} in the last {span(arguments.since)}", hint=hint)
    return DONE


def _require_unit(call: Call, query: dict[str, str]) -> None:
    """`NotFound` where nothing was ever steered by the name that was given, with what there is."""
    with known_shape():
        units = _units(call)
    device, way = query["device"], query.get("direction")
    if any(device == one and way in {None, direction} for direction, one in units):
        return
    told = f"there is no unit {device}" + (f" in {WORDS[way]}" if way is not None else "")
    if not units:
        hint = "netqosctl status says whether network QoS is on and which backend enforces it"
        raise NotFound(f"{told}: nothing was steered yet", hint=hint)
    raise NotFound(told, hint=f"give one of these: {', '.join(f'{WORDS[w]} {one}' for w, one in units)}")


def _units(call: Call) -> list[tuple[str, str]]:
    """Direction and device of all that decisions are remembered of, and the uplinks."""
    known = call.client.get("/v1/history")
    found = [(one["direction"], one["device"]) for one in (*known["decisions"], *known["steps"])]
    directions = call.client.get("/v1/status")["directions"]
    found += [("tx", one) for one in directions.get("tx", {}).get("devices", ())]
    return list(dict.fromkeys(found))
