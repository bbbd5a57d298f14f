"""Generate the configuration and the unit that `netqosctl init` writes."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Sequence
from contextlib import closing
from importlib.resources import files
from pathlib import Path

from netqos.cli.client import InputRejected
from netqos.errors import Rejected
from netqos.host.network.links import LinkTracker
from netqos.model.ids import IfName
from netqos.model.inputs import UplinkFacts
from netqos.model.quantities import MAX_BPS, MIN_TOTAL_BPS, format_bandwidth, parse_bandwidth
from netqos.model.texts import format_value
from netqos.runtime.startup.validation import parse_and_validate
from netqos.settings.values import ConfiguredUplink

PROGRAM = "/usr/local/bin/netqosd"
"""The program that the packaged unit names."""

HIDDEN_FOLDERS = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108 - compared, not used
"""Folders that ProtectHome and PrivateTmp hide from the service."""

CONFIGURATION = """\
# Written by `netqosctl init`. netqosd reloads this file when it changes, and
# `netqosd --check-config` validates it. Every key is described in
# docs/configuration.md of the netqos source tree.
node:
  uplinks: {uplinks}
  # Link capacity in bits per second. Guarantees hold only if the link carries it.
  bandwidth: {{tx: {total}, rx: {total}}}

# L0, L1 and L2 are guaranteed 40, 30 and 30 percent, and borrow what is idle.
policy:
  enable: true

# Traffic is shaped by level once it belongs to a workload, for example:
#workloads:
#  - name: backup
#    match: {{unit: backup.service}}
#    level: l2
#    limits: {{egress: 5M}}
"""


def detect_uplinks(name: str | None) -> Sequence[UplinkFacts]:
    """Return the named device, or else the devices of the default routes, as the daemon would find them."""
    configured = None if name is None else (ConfiguredUplink(name=IfName(name)),)
    with closing(LinkTracker()) as links:
        uplinks = [
            uplink for uplink in links.read(configured, now_s=time.monotonic()).uplinks if uplink.present
        ]
    if not uplinks:
        problem = "there is no default route" if name is None else f"there is no device {name!r}"
        raise InputRejected(problem, hint="name a device that `ip link` lists with --uplink")
    return uplinks


def configuration(uplinks: Sequence[UplinkFacts], bandwidth: str | None) -> str:
    """Return a valid configuration. Without `bandwidth`, the total is the sum of the uplinks' speeds."""
    unknown = [uplink.name for uplink in uplinks if uplink.speed_bps is None]
    if bandwidth is None and unknown:
        raise InputRejected(
            f"the speed of {', '.join(unknown)} is unknown, so the link capacity is too",
            hint="give the capacity, such as --bandwidth 1G",
        )
    total_bps = sum(uplink.speed_bps or 0 for uplink in uplinks)
    try:
        if bandwidth is not None:
            total_bps = parse_bandwidth(bandwidth, is_total=True)
        text = CONFIGURATION.format(
            uplinks=json.dumps([uplink.name for uplink in uplinks]), total=format_bandwidth(total_bps)
        )
        parse_and_validate((("netqos.yaml", text),))
    except Rejected:
        raise InputRejected(
            f"the link capacity {format_value(bandwidth or total_bps)} is invalid; allowed: "
            f"{format_bandwidth(MIN_TOTAL_BPS)} to {format_bandwidth(MAX_BPS)}",
            hint="give --bandwidth in bits per second, such as 1G",
        ) from None
    return text


def unit(program: Path) -> str:
    """Return the systemd unit with `program` as its executable."""
    if not re.fullmatch(r"[\w./+@-]+", str(program)):
        raise InputRejected(
            f"{program} has characters that systemd interprets", hint="install netqos in /opt/netqos"
        )
    return files(__package__).joinpath("netqosd.service").read_text("utf-8").replace(PROGRAM, str(program))


def require_visible(*programs: Path) -> None:
    """Reject an installation that the unit's sandbox would hide, so that the service could never start."""
    for program in programs:
        for folder in HIDDEN_FOLDERS:
            if program.is_relative_to(folder):
                raise InputRejected(
                    f"the service cannot read {program}: its unit hides {folder}",
                    hint="install netqos in /opt/netqos, with the system's Python",
                )
