"""Check that the saved firewall has no table of netqos, some of which can keep all of it from loading at boot."""

from __future__ import annotations

import os
import re

from netqos.cli.doctor.check import Check, Host, ok, warn

NAME = "saved firewall"
SAVE = "nft list ruleset | sed '/^table [a-z]* netqos/,/^}/d'"

_FILES = ("/etc/nftables.conf", "/etc/sysconfig/nftables.conf")
_TABLE = re.compile(r"^\s*table ([a-z]+ netqos\w*)\s*\{", re.MULTILINE)
_INCLUDE = re.compile(r'^\s*include "([^"\n]+)"', re.MULTILINE)


def saved_tables(host: Host) -> list[Check]:
    """Warn about each file that holds a table of netqos. Report nothing on a host without a saved firewall."""
    files = _with_includes(host)
    warnings = [
        warn(
            NAME,
            f"{path} holds {', '.join(tables)}; no table of the firewall loads at boot if one of these is a netdev "
            "table and Linux is older than 6.16, or if they were saved beside netqos 0.9.0 or older",
            f"delete them from the file, and save the firewall with: {SAVE}",
        )
        for path, text in files.items()
        if (tables := _TABLE.findall(text))
    ]
    return warnings or ([ok(NAME, "it holds no table of netqos")] if files else [])


def _with_includes(host: Host) -> dict[str, str]:
    """Return the text of each readable file of the firewall. nft resolves a relative include under /etc."""
    files: dict[str, str] = {}
    patterns = list(_FILES)
    while patterns:
        for matched_path in sorted(host.root.glob(os.path.normpath(patterns.pop()).lstrip("/"))):
            path = f"/{matched_path.relative_to(host.root)}"
            if path not in files and (text := host.read(path)) is not None:
                files[path] = text
                patterns += (
                    name if name.startswith("/") else f"/etc/{name}" for name in _INCLUDE.findall(text)
                )
    return files
