"""Load YAML into a tree that keeps each value's line and column, and merge such trees.

Tags and duplicate keys are errors. A plain scalar becomes null, a boolean (`true`, `false`) or a decimal integer only
if it is unambiguous. `10M`, `1_000`, `010`, `10:20`, `1.5` and `no` stay strings for the value parsers to interpret.
Size, depth and alias expansion are bounded, so any input loads in a fraction of a second.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Protocol

import yaml

from netqos.model.texts import format_value
from netqos.parsing.characters import misleading_characters
from netqos.parsing.issues import Code, Issue, Path, Problem, path_text

CONCATENATED_LISTS: frozenset[Path] = frozenset({("workloads",)})
"""The lists that are concatenated across files. Any other list is replaced by the later file's."""

Scalar = str | int | bool | None

MAX_BYTES = 1 << 20
MAX_DEPTH = 24
MAX_VALUES = 50_000
_MAX_CHARACTER_PROBLEMS = 20

_INTEGER = re.compile(r"-?[1-9][0-9]{0,17}|0")
_WORDS: dict[str, bool | None] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_TEXT_TAGS = (None, "!", "tag:yaml.org,2002:str")
# The C parser is ten times as fast; it is missing where PyYAML was built without libyaml.
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True, slots=True)
class Mark:
    """A position in a file; line and column start at 1."""

    file: str
    line: int
    column: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A scalar, a list of nodes or a map of nodes.

    `keys` holds the positions of a map's keys, and `size` the number of nodes in this subtree.
    """

    mark: Mark
    value: Scalar | Sequence[Node] | Mapping[str, Node]
    keys: Mapping[str, Mark] = field(default_factory=dict)
    size: int = 1

    def plain(self) -> object:
        """Return the value as plain lists and dicts."""
        if isinstance(self.value, Mapping):
            return {key: node.plain() for key, node in self.value.items()}
        if isinstance(self.value, Sequence) and not isinstance(self.value, str):
            return [node.plain() for node in self.value]
        return self.value

    def get(self, *path: str | int) -> Node | None:
        """Return the node at a path, or None."""
        node: Node | None = self
        for step in path:
            if node is None:
                return None
            node = node.child(step)
        return node

    def items(self) -> Sequence[Node]:
        """Return a list's nodes, or nothing if this is not a list."""
        return self.value if isinstance(self.value, Sequence) and not isinstance(self.value, str) else ()

    def items_at(self, path: Path) -> Sequence[Node]:
        """Return the nodes of the list at a path, or nothing."""
        node = self.get(*path)
        return () if node is None else node.items()

    def locate(self, path: Path, *, at_key: bool = False) -> Mark:
        """Return the position of the value at a path, or of its nearest existing ancestor.

        A map or list is located at its key. With `at_key`, so is a scalar.
        """
        node = self
        mark = self.mark
        for step in path:
            child = node.child(step)
            if child is None:
                break
            wants_key = at_key or not _is_scalar(child.value)
            mark = node.keys.get(str(step), child.mark) if wants_key else child.mark
            node = child
        return mark

    def problem(self, issue: Issue) -> Problem:
        """Attach the file position to an issue of this tree."""
        mark = self.locate(issue.path, at_key=issue.code is Code.UNKNOWN_KEY)
        return Problem(
            file=mark.file,
            line=mark.line,
            column=mark.column,
            path=path_text(issue.path),
            message=issue.message,
            hint=issue.hint,
        )

    def child(self, step: str | int) -> Node | None:
        """Return the node under a key or index, or None."""
        if isinstance(self.value, Mapping) and isinstance(step, str):
            return self.value.get(step)
        items = self.items()
        return items[step] if isinstance(step, int) and 0 <= step < len(items) else None


def merge(earlier: Node, later: Node, path: Path = ()) -> Node:
    """Merge two trees: maps by key, the lists in `CONCATENATED_LISTS` by concatenation; otherwise the later value wins.

    A later null leaves a map or a concatenated list unchanged, and resets any other value to its default.
    """
    if isinstance(earlier.value, Mapping) and isinstance(later.value, Mapping):
        merged = dict(earlier.value)
        for key, node in later.value.items():
            merged[key] = merge(merged[key], node, (*path, key)) if key in merged else node
        return Node(mark=later.mark, value=merged, keys={**earlier.keys, **later.keys})
    if path in CONCATENATED_LISTS and earlier.items() and later.items():
        return Node(mark=later.mark, value=(*earlier.items(), *later.items()))
    is_unset = later.value is None and (isinstance(earlier.value, Mapping) or path in CONCATENATED_LISTS)
    return earlier if is_unset else later


def _is_scalar(value: object) -> bool:
    return value is None or isinstance(value, (str, int))


def read_yaml(text: str, name: str) -> tuple[Node | None, tuple[Problem, ...]]:
    """Parse one file into a tree and its problems. The tree is None if parsing could not finish.

    An empty file is an empty map, and empty documents are skipped.
    """
    builder = _Builder(name)
    text = text.removeprefix("\ufeff")
    try:
        _check_text(text, name)
        if misleading := tuple(islice(misleading_characters(text, name), _MAX_CHARACTER_PROBLEMS)):
            return None, misleading
        for event in yaml.parse(text, Loader=_LOADER):
            builder.take(event)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        builder.complain(
            mark, f"invalid YAML: {error.problem or error.context}", hint=_yaml_hint(error.problem, text)
        )
    except yaml.reader.ReaderError as error:
        message = f"invalid YAML: {error.reason} (code {error.character})"
        builder.complain_at(
            Mark(name, _line(text, error.position), 1), message, hint="write plain UTF-8 text"
        )
    except _Unreadable as error:
        builder.complain_at(error.mark, error.message, hint=error.hint)
    else:
        return builder.root, tuple(builder.problems)
    return None, tuple(builder.problems)


class _ParserMark(Protocol):
    """A position from the C or the Python parser; line and column start at 0."""

    @property
    def line(self) -> int: ...

    @property
    def column(self) -> int: ...


class _Unreadable(Exception):
    """An error that stops parsing."""

    def __init__(self, mark: Mark, message: str, *, hint: str) -> None:
        super().__init__(message)
        self.mark = mark
        self.message = message
        self.hint = hint


@dataclass(slots=True)
class _OpenCollection:
    """A list or map under construction. `key` is the map key that awaits its value.

    `merged` holds the maps of a merge key (`<<`). The map's own keys win over them, and earlier maps over later ones.
    """

    mark: Mark
    anchor: str | None
    is_map: bool
    items: list[Node] = field(default_factory=list)
    fields: dict[str, Node] = field(default_factory=dict)
    keys: dict[str, Mark] = field(default_factory=dict)
    key: str | None = None
    is_merge_key: bool = False
    merged: list[Node] = field(default_factory=list)
    size: int = 1

    def closed(self) -> Node:
        """Build the finished node."""
        for other in self.merged:
            assert isinstance(other.value, Mapping)
            for key in (key for key in other.value if key not in self.fields):
                self.fields[key] = other.value[key]
                self.keys[key] = other.keys[key]
        if self.is_map:
            return Node(mark=self.mark, value=self.fields, keys=self.keys, size=self.size)
        return Node(mark=self.mark, value=tuple(self.items), size=self.size)


class _Builder:
    """Build nodes from parser events, without recursion."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.problems: list[Problem] = []
        self.root = Node(mark=Mark(name, 1, 1), value={})
        self._open: list[_OpenCollection] = []
        self._anchors: dict[str, Node] = {}
        self._document = self.root.mark
        self._has_root = False
        self._last_number: tuple[str, Mark] | None = None

    def take(self, event: yaml.Event) -> None:
        """Process one parser event."""
        match event:
            case yaml.ScalarEvent():
                self._scalar(event)
            case yaml.AliasEvent():
                self._alias(event)
            case yaml.SequenceStartEvent() | yaml.MappingStartEvent():
                self._start(event)
            case yaml.SequenceEndEvent() | yaml.MappingEndEvent():
                closed = self._open.pop()
                self._attach(closed.closed(), closed.anchor)
            case yaml.DocumentStartEvent():
                self._document = self._mark(event.start_mark)
            case _:
                pass

    def complain(self, mark: _ParserMark | None, message: str, *, hint: str = "") -> None:
        """Record a problem at a parser position."""
        self.complain_at(self._mark(mark), message, hint=hint)

    def complain_at(self, mark: Mark, message: str, *, hint: str = "") -> None:
        """Record a problem at a `Mark`."""
        self.problems.append(
            Problem(file=mark.file, line=mark.line, column=mark.column, path="", message=message, hint=hint)
        )

    def _scalar(self, event: yaml.ScalarEvent) -> None:
        mark = self._mark(event.start_mark)
        if self._expects_key():
            self._key(event.value, mark, is_plain=event.implicit[0])
            return
        if not self._open and event.implicit[0] and not event.value:
            return  # an empty document
        self._require_first_document()
        is_number = event.implicit[0] and event.value[-1:].isdigit()
        self._last_number = (event.value, self._mark(event.end_mark)) if is_number else None
        if event.tag not in _TEXT_TAGS:
            self.complain_at(
                mark, f"tag {format_value(event.tag)}; allowed: no tags", hint="write the plain value"
            )
        is_plain = event.implicit[0] and event.tag is None
        self._attach(Node(mark=mark, value=_resolve(event.value) if is_plain else event.value), event.anchor)

    def _key(self, key: str, mark: Mark, *, is_plain: bool) -> None:
        inner = self._open[-1]
        self._reject_decimal_comma(key, mark)
        inner.is_merge_key = is_plain and key == "<<"
        if key in inner.keys:
            first = inner.keys[key].line
            self.complain_at(
                mark, f"duplicate key {format_value(key)}, first used in line {first}", hint="remove one"
            )
        inner.key = key
        inner.keys.setdefault(key, mark)

    def _reject_decimal_comma(self, key: str, mark: Mark) -> None:
        """Explain `{tx: 1,5G}`, which YAML reads as the value 1 and a key 5G."""
        if self._last_number is None or not key[:1].isdigit():
            return
        number, end = self._last_number
        if (mark.line, mark.column) == (end.line, end.column + 1):
            message = f"the comma in {format_value(f'{number},{key}')} ends the value"
            # No value is suggested, because the key's type is not known here.
            hint = "write a number without commas and a fraction with a decimal point, or quote a list"
            raise _Unreadable(end, message, hint=hint)

    def _alias(self, event: yaml.AliasEvent) -> None:
        self._require_first_document()
        mark = self._mark(event.start_mark)
        if event.anchor not in self._anchors:
            message = f"alias *{event.anchor} without an anchor before it"
            raise _Unreadable(mark, message, hint="define the anchor first")
        if self._expects_key():
            raise _Unreadable(mark, "an alias as a key", hint="write the key out")
        self._attach(self._anchors[event.anchor], None)

    def _start(self, event: yaml.SequenceStartEvent | yaml.MappingStartEvent) -> None:
        self._require_first_document()
        mark = self._mark(event.start_mark)
        if self._expects_key():
            raise _Unreadable(mark, "a list or map as a key; allowed: strings", hint="write a plain key")
        if len(self._open) >= MAX_DEPTH:
            raise _Unreadable(
                mark, f"more than {MAX_DEPTH} levels of nesting", hint="flatten the configuration"
            )
        if event.tag is not None:
            self.complain_at(
                mark, f"tag {format_value(event.tag)}; allowed: no tags", hint="write the plain value"
            )
        is_map = isinstance(event, yaml.MappingStartEvent)
        self._open.append(_OpenCollection(mark=mark, anchor=event.anchor, is_map=is_map))

    def _require_first_document(self) -> None:
        if self._has_root:
            raise _Unreadable(
                self._document, "a second document; allowed: one per file", hint="move it to a separate file"
            )

    def _attach(self, node: Node, anchor: str | None) -> None:
        """Add a finished node to the open collection, or make it the root."""
        if anchor is not None:
            self._anchors[anchor] = node
        if not self._open:
            self.root = node
            self._has_root = True
            return
        inner = self._open[-1]
        inner.size += node.size
        if inner.size > MAX_VALUES:
            raise _Unreadable(inner.mark, f"more than {MAX_VALUES} values", hint="shorten the configuration")
        if inner.is_map and inner.key is not None:
            if inner.is_merge_key:
                inner.merged += self._maps_to_merge(node, inner.keys[inner.key])
            else:
                inner.fields.setdefault(inner.key, node)
            inner.key = None
        else:
            inner.items.append(node)

    def _maps_to_merge(self, node: Node, mark: Mark) -> list[Node]:
        maps = list(node.items()) or [node]
        if all(isinstance(map_node.value, Mapping) for map_node in maps):
            return maps
        self.complain_at(mark, "merge key << needs a map or a list of maps", hint="write <<: *anchor")
        return []

    def _expects_key(self) -> bool:
        return bool(self._open) and self._open[-1].is_map and self._open[-1].key is None

    def _mark(self, mark: _ParserMark | None) -> Mark:
        return Mark(self.name, 1, 1) if mark is None else Mark(self.name, mark.line + 1, mark.column + 1)


def _resolve(text: str) -> Scalar:
    if text in _WORDS:
        return _WORDS[text]
    return int(text) if _INTEGER.fullmatch(text) else text


def _check_text(text: str, name: str) -> None:
    start = Mark(name, 1, 1)
    try:
        size = len(text.encode())
    except UnicodeEncodeError as error:
        mark = Mark(name, _line(text, error.start), 1)
        raise _Unreadable(mark, "invalid Unicode text", hint="write plain UTF-8 text") from None
    if size > MAX_BYTES:
        raise _Unreadable(
            start, f"{size} bytes; allowed: {MAX_BYTES}", hint="split or shorten the configuration"
        )


def _line(text: str, position: int) -> int:
    return text.count("\n", 0, position) + 1


def _yaml_hint(problem: str | None, text: str) -> str:
    if re.search(r"^```", text, re.MULTILINE):
        return "remove the lines of the Markdown code fence (```)"
    is_tab = problem is not None and ("cannot start any token" in problem or "tab character" in problem)
    return "indent with spaces, never with tabs" if is_tab else "check the indentation and the quotes above"
