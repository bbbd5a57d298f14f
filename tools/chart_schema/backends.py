"""The schemas of the bundled backends' names and options, from the constants that their parsers use.

An option without a form here raises `KeyError`. Other backends' names and options stay unchecked.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from fractions import Fraction

from netqos.linux.traffic_control.root_qdisc import KINDS
from netqos.model.texts import join_alternatives
from netqos_ebpf.plan import options as ebpf
from netqos_tc.model import options as tc
from netqos_terway import options as terway
from tools.chart_schema.forms import explained, or_null, text
from tools.chart_schema.ranges import within


def _map(keys: Sequence[str], forms: Mapping[str, dict]) -> dict:
    return {"type": "object", "additionalProperties": False, "properties": {key: forms[key] for key in keys}}


def _optional(forms: Mapping[str, dict]) -> dict:
    return {key: or_null(form) for key, form in forms.items()}


def _one_of(words: Sequence[str]) -> dict:
    return explained({"enum": words}, join_alternatives(words))


def _milliseconds(form: re.Pattern, longest_ms: int) -> dict:
    bounds = within(Fraction(1), Fraction(longest_ms), {"ms": Fraction(1)})
    return explained(text(form.pattern, allOf=bounds), f"1ms to {longest_ms}ms, with the unit")


_TAKEOVER = {"type": "array", "items": explained({"enum": KINDS}, "a qdisc kind, such as tbf, htb or cake")}


def _ebpf() -> dict:
    folder = explained(text(ebpf.FOLDER.pattern), "the absolute path of a folder")
    no_dot = explained(
        {"not": text(ebpf.DOT_ON_BPFFS.pattern)}, "a folder without dots below the mount point of bpffs"
    )
    forms = {key: _one_of(words) for key, words in ebpf.CHOICES.items()} | {
        "horizon": _milliseconds(ebpf.HORIZON, ebpf.MAX_HORIZON_MS),
        "pinPath": folder | {"then": no_dot},
        "podNamespaces": folder,
        "takeover": _TAKEOVER,
    }
    not_edt = explained({"not": {"const": "edt"}}, "hold or police, because podNamespaces is set")
    return _map(ebpf.KEYS, _optional(forms)) | {
        "if": {"required": ["podNamespaces"], "properties": {"podNamespaces": {"type": "string"}}},
        "then": {"properties": {"ingress": not_edt}},
    }


def _tc() -> dict:
    fields = {"kind": _one_of(tc.QUEUE_KINDS), "target": _milliseconds(tc.TARGET, tc.MAX_TARGET_MS)}
    queue = {
        "if": {"type": "object", "minProperties": 1},
        "then": _map(tc.QUEUE_KEYS, fields),
        "else": explained({"enum": tc.QUEUE_KINDS}, tc.ALLOWED_QUEUES),
    }
    return _map(tc.KEYS, _optional({"queue": queue, "takeover": _TAKEOVER}))


def _terway() -> dict:
    folder = text("/.*", **{"not": text(r"/+|.*/\.\.(/.*)?")})
    return _map(terway.KEYS, {"folder": explained(folder, "the absolute path of a folder, without ..")})


BUNDLED = {"ebpf": _ebpf(), "tc": _tc(), "terway": _terway()}

_MISSPELLINGS = {
    name: "|".join(name[:at] + name[at + 1] + name[at] + name[at + 2 :] for at in range(len(name) - 1))
    for name in BUNDLED
    if name != "tc"  # `ct` could be another backend's name
}
"""A pattern for each name with two adjacent letters swapped. A wider net would catch other backends' names."""


def names() -> list[dict]:
    """Return the schemas that `backends` must also match."""
    return [{"items": explained({"not": text(wrong)}, name)} for name, wrong in _MISSPELLINGS.items()]


def options() -> dict:
    """Return the keywords to add to the schema of `backendOptions`."""
    misspelled = {f"^({wrong})$": {"const": f"under the key {name}"} for name, wrong in _MISSPELLINGS.items()}
    return {"properties": _optional(BUNDLED), "patternProperties": misspelled}
