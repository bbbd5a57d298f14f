"""A store for checkpoints that needs no files."""

from __future__ import annotations

import json


class JsonStore:
    """An in-memory store that passes documents through JSON."""

    def __init__(self) -> None:
        self.texts: dict[str, str] = {}

    def load(self, name: str) -> object | None:
        return json.loads(self.texts[name]) if name in self.texts else None

    def save(self, name: str, document: object) -> None:
        self.texts[name] = json.dumps(document)

    def delete(self, name: str) -> None:
        self.texts.pop(name, None)

    def is_kept(self, name: str) -> bool:
        return name in self.texts

    def set_aside(self, name: str, reason: str) -> None:
        raise AssertionError(f"{name}: {reason}")
