"""Print the bill of materials of the current image as CycloneDX 1.5 JSON.

Usage: sbom.py requirements.lock

Lists the Debian packages known to dpkg and the Python packages of this environment, the latter with their hashes
from the lock file. The output is reproducible: it has no timestamp, and its serial number is derived from its
content.
"""

import hashlib
import importlib.metadata
import json
import platform
import re
import subprocess
import sys
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

Component = dict[str, Any]

_PINNED = re.compile(r"^([\w.-]+)==(\S+)((?:.*\\\n)*.*)", re.MULTILINE)
_HASH = re.compile(r"--hash=sha256:([0-9a-f]{64})")
_FORMAT = (
    "${db:Status-Status}\t${Package}\t${Version}\t${Architecture}\t${source:Package}\t${source:Version}\n"
)


def main() -> int:
    """Print the document; return 2 if an installed package is missing from the lock file."""
    lock = Path(sys.argv[1]).read_text(encoding="utf-8")
    try:
        document = build_sbom(lock)
    except ValueError as error:
        print(f"sbom: {error}", file=sys.stderr)
        return 2
    print(json.dumps(document, indent=1, sort_keys=True))
    return 0


def build_sbom(lock: str) -> Component:
    """Build the document. Raises ValueError if an installed Python package version is not in the lock file."""
    netqos = importlib.metadata.distribution("netqos")
    components = [*python_packages(locked_hashes(lock)), *debian_packages()]
    body = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "component": {
                "type": "application",
                "bom-ref": "netqos",
                "name": "netqos",
                "version": netqos.version,
                "licenses": [{"license": {"id": "Apache-2.0"}}],
                "purl": f"pkg:pypi/netqos@{netqos.version}",
            },
            "properties": [
                {"name": "netqos:lock:sha256", "value": hashlib.sha256(lock.encode()).hexdigest()},
                {"name": "netqos:python", "value": platform.python_version()},
            ],
        },
        "components": components,
        "dependencies": [{"ref": "netqos", "dependsOn": [item["bom-ref"] for item in components]}],
    }
    seed = json.dumps(body, sort_keys=True)
    return {**body, "serialNumber": f"urn:uuid:{uuid.uuid5(uuid.NAMESPACE_URL, seed)}"}


def locked_hashes(lock: str) -> dict[tuple[str, str], list[str]]:
    """Return the lock file's SHA-256 hashes by package name and version."""
    return {(normalize(match[1]), match[2]): _HASH.findall(match[3]) for match in _PINNED.finditer(lock)}


def python_packages(hashes: dict[tuple[str, str], list[str]]) -> list[Component]:
    """Return a component for each installed Python package except netqos."""
    distributions = {normalize(item.metadata["Name"]): item for item in importlib.metadata.distributions()}
    del distributions["netqos"]
    unlocked = [
        f"{key} {item.version}" for key, item in distributions.items() if (key, item.version) not in hashes
    ]
    if unlocked:
        raise ValueError(f"not in the lock: {', '.join(sorted(unlocked))}")
    return [
        python_package(key, item, hashes[key, item.version]) for key, item in sorted(distributions.items())
    ]


def python_package(key: str, item: importlib.metadata.Distribution, digests: list[str]) -> Component:
    """Return a Python package's component, with the locked hashes of its distribution files."""
    purl = f"pkg:pypi/{key}@{item.version}"
    return {
        "type": "library",
        "bom-ref": purl,
        "name": key,
        "version": item.version,
        "purl": purl,
        **licence(item),
        "properties": [{"name": "netqos:lock:accepts", "value": f"sha256:{digest}"} for digest in digests],
    }


def licence(item: importlib.metadata.Distribution) -> Component:
    """Return the package's licence expression, or else its licence classifiers."""
    if "License-Expression" in item.metadata:
        return {"licenses": [{"expression": item.metadata["License-Expression"]}]}
    classifiers = [
        text.split(" :: ")[-1]
        for text in item.metadata.get_all("Classifier", [])
        if text.startswith("License")
    ]
    return {"licenses": [{"license": {"name": text}} for text in classifiers]} if classifiers else {}


def debian_packages() -> list[Component]:
    """Return a component for each installed Debian package; none if the base image has no dpkg."""
    try:
        output = subprocess.run(
            ["dpkg-query", "--show", "--showformat", _FORMAT], capture_output=True, text=True, check=True
        ).stdout
    except FileNotFoundError:
        return []
    lines = [line.split("\t") for line in output.splitlines()]
    return [debian_package(fields) for status, *fields in sorted(lines) if status == "installed"]


def debian_package(fields: Sequence[str]) -> Component:
    """Return a Debian package's component, including the source package that security advisories refer to."""
    package, version, architecture, source, source_version = fields
    purl = f"pkg:deb/debian/{package}@{quote(version, safe='')}?arch={architecture}"
    return {
        "type": "library",
        "bom-ref": purl,
        "name": package,
        "version": version,
        "purl": purl,
        "properties": [{"name": "netqos:debian:source", "value": f"{source} {source_version}"}],
    }


def normalize(text: str) -> str:
    """Normalize a Python package name (PEP 503)."""
    return re.sub(r"[-_.]+", "-", text).lower()


if __name__ == "__main__":
    sys.exit(main())
