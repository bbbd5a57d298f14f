"""Convert frozen values to JSON trees and back without loss.

A dataclass becomes the list of its field values, an enum member its name, and a mapping a list of pairs. A tree
carries no field names, so it can only be decoded with the same schema (see `schema_of`), apart from `ADDED_FIELDS` and
`DROPPED_FIELDS`. Floats are exact, because Python's JSON encoder writes the shortest text that reads back as the same
value.
"""

from __future__ import annotations

import enum
import math
import types
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import fields, is_dataclass
from functools import cache
from typing import Any, TypeVar, Union, get_args, get_origin, get_type_hints

from netqos.errors import Rejected
from netqos.model.texts import format_value

T = TypeVar("T")
Unpack = Callable[[object], Any]

ADDED_FIELDS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "0.4.0": {
        "Decision": ("headroom_bps",),
        "LoopPolicy": ("max_headroom_bps",),
        "UnitSample": ("arrived_bytes",),
        "UnitState": ("headroom",),
    },
    "0.5.0": {"LoopPolicy": ("min_headroom_bps",)},
}
"""The fields that each release appended to a type. Their defaults give the decisions of the earlier releases."""

DROPPED_FIELDS: Mapping[str, tuple[str, ...]] = {
    "HeadroomState": ("bursts: JobBursts", "standby_bps: int"),
    "JobBursts": (
        "load_since_s: float | None",
        "busy_at_s: float",
        "was_held_back: bool",
        "standby_until_s: float",
    ),
    "LoopPolicy": ("keeps_headroom: bool",),
}
"""The fields that 0.6.0 to 0.10.0 wrote after the present ones. They are ignored."""

_SCALARS: Mapping[Any, tuple[str, Callable[[object], bool]]] = {
    bool: ("true or false", lambda tree: type(tree) is bool),
    int: ("an integer", lambda tree: type(tree) is int),
    float: ("a number", lambda tree: type(tree) is int or (type(tree) is float and math.isfinite(tree))),
    str: ("a string", lambda tree: type(tree) is str),
}


def pack(value: object) -> object:
    """Encode a value made of dataclasses, enums, tuples, mappings and scalars."""
    kind: Any = type(value)
    if is_dataclass(value):
        return [pack(getattr(value, name)) for name in _field_names(kind)]
    if isinstance(value, enum.Enum):
        return value.name
    if isinstance(value, tuple):
        return [pack(item) for item in value]
    if isinstance(value, Mapping):
        return [[pack(key), pack(item)] for key, item in value.items()]
    return value


def unpack(kind: type[T], tree: object) -> T:
    """Decode a tree as a value of type `kind`. Raises `Rejected` if the tree does not match the type."""
    alias: Any = kind
    value: T = _unpacker(alias)(tree)
    return value


def schema_of(kind: type, *, without: Sequence[str] = ()) -> dict[str, list[str]]:
    """Return the schema of a type: every dataclass in it, with its fields and their annotations as written.

    The fields that the releases in `without` added are left out, and so are the types that only those fields have.
    """
    schema = {}
    for cls in sorted(set(_dataclasses(kind, set(), without)), key=lambda cls: cls.__name__):
        added = _added_fields(cls, without)
        schema[cls.__name__] = [
            f"{field.name}: {field.type}" for field in fields(cls) if field.name not in added
        ]
    return schema


def _added_fields(kind: Any, releases: Iterable[str]) -> set[str]:
    names: set[str] = set()
    for release in releases:
        names.update(ADDED_FIELDS[release].get(kind.__name__, ()))
    return names


@cache
def _field_names(kind: Any) -> tuple[str, ...]:
    return tuple(field.name for field in fields(kind))


def _dataclasses(kind: Any, seen: set[Any], without: Sequence[str]) -> Iterator[Any]:
    if kind in seen:
        return
    seen.add(kind)
    origin = get_origin(kind) or kind
    if is_dataclass(origin):
        yield origin
        for name, annotation in get_type_hints(origin).items():
            if name not in _added_fields(origin, without):
                yield from _dataclasses(annotation, seen, without)
    for argument in get_args(kind):
        yield from _dataclasses(argument, seen, without)


@cache
def _unpacker(kind: Any) -> Unpack:
    kind = getattr(kind, "__supertype__", kind)
    origin = get_origin(kind)
    args = get_args(kind)
    if kind in _SCALARS:
        return _scalar(*_SCALARS[kind])
    if is_dataclass(origin or kind):
        return _record(origin or kind, args)
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return _member(kind)
    if origin is tuple:
        return _list(_unpacker(args[0]))
    if origin in {Union, types.UnionType}:
        (inner,) = (argument for argument in args if argument is not type(None))
        return _optional(_unpacker(inner))
    if origin is not None and issubclass(origin, Mapping):
        return _mapping(_unpacker(args[0]), _unpacker(args[1]))
    raise TypeError(f"cannot decode values of type {kind}")


def _scalar(allowed: str, fits: Callable[[object], bool]) -> Unpack:
    def unpack_one(tree: object) -> object:
        return tree if fits(tree) else _reject(tree, allowed)

    return unpack_one


def _member(kind: type[enum.Enum]) -> Unpack:
    def unpack_one(tree: object) -> object:
        member = kind.__members__.get(tree) if isinstance(tree, str) else None
        return member if member is not None else _reject(tree, f"one of {', '.join(kind.__members__)}")

    return unpack_one


def _record(kind: type, args: tuple[Any, ...]) -> Unpack:
    type_arguments = dict(zip(getattr(kind, "__parameters__", ()), args, strict=True))
    hints = get_type_hints(kind)
    parts = [(name, _unpacker(type_arguments.get(hints[name], hints[name]))) for name in _field_names(kind)]
    most_fields = len(parts) + len(DROPPED_FIELDS.get(kind.__name__, ()))
    lengths = range(len(parts) - len(_added_fields(kind, ADDED_FIELDS)), most_fields + 1)

    def unpack_one(tree: object) -> object:
        if not isinstance(tree, list) or len(tree) not in lengths:
            actual = f"{len(tree)} values" if isinstance(tree, list) else format_value(tree)
            names = ", ".join(name for name, _ in parts)
            raise Rejected(f"expected the {len(parts)} fields of {kind.__name__} ({names}), got {actual}")
        values: dict[str, object] = {}
        try:
            for (name, unpack_part), item in zip(parts, tree, strict=False):
                values[name] = unpack_part(item)
        except Rejected as problem:
            field = parts[len(values)][0]
            raise Rejected(f"{kind.__name__}.{field}: {problem.message}") from None
        return kind(**values)

    return unpack_one


def _list(unpack_part: Unpack) -> Unpack:
    def unpack_one(tree: object) -> object:
        return tuple(map(unpack_part, tree)) if isinstance(tree, list) else _reject(tree, "a list")

    return unpack_one


def _optional(unpack_part: Unpack) -> Unpack:
    return lambda tree: None if tree is None else unpack_part(tree)


def _mapping(unpack_key: Unpack, unpack_part: Unpack) -> Unpack:
    def unpack_one(tree: object) -> object:
        if not isinstance(tree, list) or not all(isinstance(item, list) and len(item) == 2 for item in tree):
            return _reject(tree, "a list of pairs")
        return {unpack_key(key): unpack_part(item) for key, item in tree}

    return unpack_one


def _reject(tree: object, allowed: str) -> object:
    raise Rejected(f"expected {allowed}, got {format_value(tree)}")
