"""Look up keys in the schema, and convert pydantic's validation errors to issues with a message and a hint."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from netqos.model.texts import format_value
from netqos.parsing.issues import Code, Issue, Path, unknown_key
from netqos.settings.sections import ERROR_TYPE, Quantity

INVALID_KEY = "[key]"
"""The last element of a pydantic error location if the key is invalid instead of the value."""

_MAP_ERRORS = frozenset({"model_type", "model_attributes_type", "dict_type"})
_LIST_ERRORS = frozenset({"tuple_type", "list_type"})


def issues_of(error: ValidationError, model: type[BaseModel]) -> Iterator[Issue]:
    """Convert pydantic's errors for `model` to issues, in field order."""
    for detail in error.errors(include_url=False):
        is_unknown = detail["type"] == "extra_forbidden"
        message, hint = _message_and_hint(detail, model)
        yield Issue(
            code=Code.UNKNOWN_KEY if is_unknown else Code.POLICY,
            path=tuple(step for step in detail["loc"] if step != INVALID_KEY),
            message=message,
            hint=hint,
        )


def keys_at(model: type[BaseModel], path: Path) -> list[str]:
    """Return the allowed keys of the map at a path, or an empty list if any key is allowed."""
    inner = _model_at(model, path)
    return [] if inner is None else [field.alias or name for name, field in inner.model_fields.items()]


def quantity_at(model: type[BaseModel], path: Path) -> Quantity | None:
    """Return the kind of quantity that the key at a path holds, if its type is one."""
    holder = _model_at(model, path[:-1])
    parts = () if holder is None else _type_of(holder, path[-1])
    return next((part for part in parts if isinstance(part, Quantity)), None)


def _model_at(model: type[BaseModel], path: Path) -> type[BaseModel] | None:
    inner: type[BaseModel] | None = model
    for step in path:
        if isinstance(step, str) and inner is not None:
            inner = _inner(inner, step)
    return inner


def _message_and_hint(detail: ErrorDetails, model: type[BaseModel]) -> tuple[str, str]:
    """Return the message and hint for one pydantic error."""
    kind = detail["type"]
    path = detail["loc"]
    actual = format_value(detail["input"])
    if kind == ERROR_TYPE:
        context = detail["ctx"]
        return str(context["message"]), str(context["hint"])
    if kind == "extra_forbidden":
        return unknown_key(str(path[-1]), keys_at(model, path[:-1])), "correct or remove it"
    if kind == "value_error":
        return str(detail["ctx"]["error"]), "correct the value"
    if kind == "missing":
        return f"missing; every entry needs {path[-1]}", "add it"
    if kind in _MAP_ERRORS:
        keys = keys_at(model, path)
        example = getattr(_model_at(model, path), "example", "")
        allowed = f"a map of {', '.join(keys)}" if keys else "a map"
        if example:
            return f"{actual} is not a map; allowed: {allowed}, such as {example}", "follow the example"
        return f"{actual} is not a map; allowed: {allowed}", "indent its keys below it"
    if kind in _LIST_ERRORS:
        return (
            f"{actual} is not a list; allowed: a list",
            "write [one, two], or one entry per line after a hyphen",
        )
    return f"{actual}: {detail['msg']}", "correct the value"


def _inner(model: type[BaseModel], key: str) -> type[BaseModel] | None:
    """Return the model of a key, unwrapping optional, list and annotated types."""
    models = (part for part in _type_of(model, key) if isinstance(part, type) and issubclass(part, BaseModel))
    return next(models, None)


def _type_of(model: type[BaseModel], key: str | int) -> Iterator[object]:
    for field in model.model_fields.values():
        if field.alias == key:
            yield from _parts(field.rebuild_annotation())


def _parts(annotation: Any) -> Iterator[object]:
    yield annotation
    for argument in get_args(annotation):
        yield from _parts(argument)
