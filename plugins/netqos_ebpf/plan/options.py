"""Parse the `backendOptions.ebpf` section of the configuration."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from netqos.errors import Rejected
from netqos.linux.traffic_control.root_qdisc import parse_takeover
from netqos.model.texts import format_value, join_alternatives
from netqos_ebpf.kernel.values import Mode

DEFAULT_PIN_PATH: Final = "/sys/fs/bpf/netqos"

KEYS: Final = ("attach", "egress", "horizon", "ingress", "pinPath", "podNamespaces", "takeover")
_EGRESS: Final = {"auto": Mode.EDT, "edt": Mode.EDT, "police": Mode.POLICE}
_INGRESS: Final = {"auto": Mode.HOLD, "hold": Mode.HOLD, "edt": Mode.EDT, "police": Mode.POLICE}
CHOICES: Final = {"egress": tuple(_EGRESS), "ingress": tuple(_INGRESS), "attach": ("auto", "clsact")}
"""The values of the options that select a mode. The first is the default."""

HORIZON: Final = re.compile(r"([0-9]{1,3})ms")
MAX_HORIZON_MS: Final = 500
FOLDER: Final = re.compile(r"/+[^/\x00][^\x00]*")
DOT_ON_BPFFS: Final = re.compile(r"/(sys/fs/bpf|run/bpffs)/([^.]*/)?[^/]*([^/.]\.|\.[^/.]|\.{3}).*")
"""A name with a dot below a usual mount point of bpffs. Only the probe knows of other mount points."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The ebpf backend's options.

    `egress` and `ingress` are the preferred modes; without fq a direction falls back to `police`. `horizon_ns` is the
    longest delay before a packet is dropped, or None for the default. `pod_namespaces` is the folder of the pods'
    network namespaces, or None to attach nothing inside pods. With `queues_ingress`, mode hold leaves limited pods and
    those in L2 to an fq on their device.
    """

    egress: Mode = Mode.EDT
    ingress: Mode = Mode.HOLD
    queues_ingress: bool = True
    horizon_ns: int | None = None
    use_tcx: bool = True
    pin_path: str = DEFAULT_PIN_PATH
    pod_namespaces: str | None = None
    takeover: frozenset[str] = frozenset()

    @property
    def needs_fq(self) -> bool:
        """Whether packets that leave the node get departure times: as egress, or as the ACKs of ingress."""
        return self.egress is Mode.EDT or self.ingress is Mode.HOLD


def parse(options: Mapping[str, object], *, default_pin_path: str = DEFAULT_PIN_PATH) -> Options:
    """Parse the options, or raise `Rejected` listing every problem."""
    problems = [f"{key}: unknown option; allowed: {', '.join(KEYS)}" for key in options if key not in KEYS]
    egress = _choice(options, "egress", problems)
    ingress = _choice(options, "ingress", problems)
    parsed = Options(
        egress=_EGRESS[egress],
        ingress=_INGRESS[ingress],
        queues_ingress=ingress == "auto",
        horizon_ns=_horizon_ns(options.get("horizon"), problems),
        use_tcx=_choice(options, "attach", problems) == "auto",
        pin_path=_folder(options, "pinPath", problems) or default_pin_path,
        pod_namespaces=_folder(options, "podNamespaces", problems),
        takeover=parse_takeover(options.get("takeover"), problems),
    )
    if options.get("pinPath") == parsed.pin_path and DOT_ON_BPFFS.fullmatch(parsed.pin_path):
        problems.append(
            f"pinPath: {format_value(parsed.pin_path)} has a dot in a name, which bpffs forbids; "
            "allowed: a folder without dots below the mount point"
        )
    if parsed.pod_namespaces is not None and parsed.ingress is Mode.EDT:
        problems.append(
            "ingress: edt needs packets to pass the host's veth; with podNamespaces use hold or police"
        )
    if problems:
        raise Rejected(
            "; ".join(problems),
            subject="backendOptions.ebpf",
            hint="correct the option, or remove it to use its default; docs/ebpf.md lists the options",
            problems=tuple(problems),
        )
    return parsed


def _choice(options: Mapping[str, object], key: str, problems: list[str]) -> str:
    value = options.get(key)
    allowed = CHOICES[key]
    if isinstance(value, str) and value in allowed:
        return value
    if value is not None:
        problems.append(f"{key}: {format_value(value)}; allowed: {join_alternatives(allowed)}")
    return allowed[0]


def _horizon_ns(value: object, problems: list[str]) -> int | None:
    match = HORIZON.fullmatch(value) if isinstance(value, str) else None
    if match and 1 <= int(match[1]) <= MAX_HORIZON_MS:
        return int(match[1]) * 1_000_000
    if value is not None:
        problems.append(f"horizon: {format_value(value)}; allowed: 1ms to {MAX_HORIZON_MS}ms, with the unit")
    return None


def _folder(options: Mapping[str, object], key: str, problems: list[str]) -> str | None:
    value = options.get(key)
    if isinstance(value, str) and FOLDER.fullmatch(value):
        return value
    if value is not None:
        problems.append(f"{key}: {format_value(value)}; allowed: the absolute path of a folder")
    return None
