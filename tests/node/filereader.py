"""An independent reader of the node and pods files, modelled on terway-qos.

It polls both files, validates every version that it sees, and records invalid ones in `problems`. It imports
nothing from netqos.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

NODE_KEYS = {"hw_tx_bps_max", "hw_rx_bps_max"} | {
    f"l{level}_{direction}_bps_{bound}"
    for level in (1, 2)
    for direction in ("tx", "rx")
    for bound in ("min", "max")
}
_POD_KEYS = {"cgroup", "priority", "pod", "podUID", "qos-config"}


class FileReader:
    """A context manager that polls both files in a thread."""

    def __init__(self, folder: Path, *, cgroups: Path) -> None:
        """Read from `folder`. The pods' cgroups must exist below `cgroups`."""
        self._folder = folder
        self._cgroups = cgroups
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._poll)
        self.problems: list[str] = []
        self.versions = 0
        self.node: Mapping[str, int] | None = None
        self.pods: Mapping[str, Any] = {}

    def __enter__(self) -> FileReader:
        """Start polling."""
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop polling."""
        self._stopping.set()
        self._thread.join()

    def _poll(self) -> None:
        seen: dict[str, str] = {}
        while not self._stopping.is_set():
            for name, load in (("node", self._load_node), ("pods", self._load_pods)):
                text = self._text(name)
                if text != seen.get(name, ""):
                    seen[name] = text
                    self.versions += 1
                    load(text)
            time.sleep(0.002)

    def _text(self, name: str) -> str:
        try:
            return (self._folder / name).read_text(encoding="utf-8")
        except FileNotFoundError:
            return ""

    def _load_node(self, text: str) -> None:
        """Validate the node file. A missing file means no limits; L0 gets what L1 and L2 leave of `hw`."""
        if not text:
            self.node = None
            return
        fields = self._parsed("node", text)
        if set(fields) != NODE_KEYS or not all(
            type(number) is int and number >= 0 for number in fields.values()
        ):
            self.problems.append(f"node: {text}")
            return
        for direction in ("tx", "rx"):
            total = fields[f"hw_{direction}_bps_max"]
            minimums = [fields[f"l{level}_{direction}_bps_min"] for level in (1, 2)]
            maximums = [fields[f"l{level}_{direction}_bps_max"] for level in (1, 2)]
            if sum(minimums) > total or any(low > high for low, high in zip(minimums, maximums, strict=True)):
                self.problems.append(f"node, {direction}: {text}")
        self.node = fields

    def _load_pods(self, text: str) -> None:
        pods = self._parsed("pods", text) if text else {}
        for uid, pod in pods.items():
            if set(pod) != _POD_KEYS or pod["podUID"] != uid or pod["priority"] not in {0, 1, 2}:
                self.problems.append(f"pod {uid}: {pod}")
        self.pods = pods

    def _parsed(self, name: str, text: str) -> dict[str, Any]:
        try:
            document = json.loads(text)
        except ValueError as error:
            self.problems.append(f"{name}: {error}: {text}")
            return {}
        return document if isinstance(document, dict) else {}

    def missing_cgroups(self) -> list[str]:
        """Return the pods whose published cgroup does not exist."""
        return [
            f"{pod['pod']}: {pod['cgroup']}"
            for pod in self.pods.values()
            if not pod["cgroup"] or not (self._cgroups / pod["cgroup"].lstrip("/")).is_dir()
        ]
