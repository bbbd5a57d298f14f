"""Keep credentials out of a bundle.

netqos's own configuration holds only the paths of credentials, which are never followed. Secrets can still be in a
comment, under a misplaced key or in a third-party backend's options, and error messages may quote them.
"""

from __future__ import annotations

import re
from typing import ClassVar

import yaml

HIDDEN = "[redacted]"
KNOWN_BACKENDS = frozenset({"tc", "ebpf", "terway"})
MIN_SECRET_CHARS = 6
"""A shorter value is hidden where it stands, but not searched for elsewhere: `true` is no secret."""

MAX_VALUES = 200_000
"""Bounds the expansion of YAML aliases."""

_SECRET_KEY = re.compile(r"token|passw|secret|credential|auth|key|cert", re.IGNORECASE)
_SECRET_TEXT = re.compile(
    r"(?<=://)[^/\s@]+(?=@)"  # a URL's user and password
    r"|(?<=[?&#])[\w.%-]+=[^\s&#'\"]+"  # the parameters of a URL
    r"|(?<=Bearer )\S+"
    r"|eyJ[\w-]+\.[\w-]+\.[\w-]*"  # a JSON Web Token, such as a service account's
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|\Z)",
    re.DOTALL,
)


class _Verbatim(yaml.SafeDumper):
    """Writes `true` and `10` without the quotes that would mark them as strings."""

    yaml_implicit_resolvers: ClassVar[dict[str, object]] = {}  # type: ignore[misc]  # a class attribute in PyYAML


class Redactor:
    """Hides the secrets of configuration files, and then the same values in any other text."""

    def __init__(self) -> None:
        """Start without known secrets."""
        self._secrets: set[str] = set()
        self._values = 0

    def configuration(self, text: str) -> str:
        """Return a file's values without comments and secrets. A file that cannot be parsed is left out."""
        try:
            # BaseLoader builds only strings, lists and maps, so values keep their spelling.
            trees = [
                self._tree(document, "", is_secret=False)
                for document in yaml.load_all(text, yaml.BaseLoader)
                if document
            ]
        except (yaml.YAMLError, RecursionError, OverflowError):
            return "left out: the file cannot be parsed, so its secrets cannot be recognised"
        return yaml.dump_all(trees, Dumper=_Verbatim, sort_keys=False, allow_unicode=True)

    def text(self, text: str) -> str:
        """Hide the known secrets, and anything that has the form of a credential."""
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = text.replace(secret, HIDDEN)
        return _SECRET_TEXT.sub(HIDDEN, text)

    def _tree(self, value: object, parent: str, *, is_secret: bool) -> object:
        self._values += 1
        if self._values > MAX_VALUES:
            raise OverflowError
        if isinstance(value, dict):
            return {
                key: self._tree(item, key, is_secret=is_secret or _holds_secret(parent, key))
                for key, item in value.items()
            }
        if isinstance(value, list):
            return [self._tree(item, parent, is_secret=is_secret) for item in value]
        if not is_secret:
            return _SECRET_TEXT.sub(HIDDEN, str(value))
        if len(str(value)) >= MIN_SECRET_CHARS:
            self._secrets.add(str(value))
        return HIDDEN


def _holds_secret(parent: str, key: str) -> bool:
    return bool(_SECRET_KEY.search(key)) or (parent == "backendOptions" and key not in KNOWN_BACKENDS)
