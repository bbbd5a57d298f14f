"""Read the responses of a daemon that is older than this client.

Within the status API fields are only added, so an older daemon's objects lack some of today's fields. Commands read
those as empty and omit them from text. JSON output stays as the daemon sent it.
"""

from __future__ import annotations

import json
from collections.abc import Set as AbstractSet
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from typing import Any, get_origin, get_type_hints


class ResponseObject(dict[str, Any]):
    """A JSON object in which `object[key]` is empty, instead of a KeyError, for a schema field that was not sent.

    The empty value is the field's default; else `""`, `[]` or `{}` by its type; else None. `get` and `in` see only
    what was sent.
    """

    def __missing__(self, key: str) -> Any:
        sent = frozenset(self.keys() - {"schema"})  # `netqosctl --json` adds this key
        model = _model_of(sent, key)
        if model is None:
            raise KeyError(key)
        return _empty_value(model, key)

    def __or__(self, other: Any) -> Any:
        return ResponseObject({**self, **other})


def decode_response(text: str | bytes) -> Any:
    """Decode JSON from netqosd or from `netqosctl --json`, of any release."""
    return json.loads(text, object_hook=ResponseObject)


def request_fields(openapi: dict[str, Any], method: str, path: str) -> AbstractSet[str]:
    """Return the query parameters and body keys that a daemon's OpenAPI document lists for a route."""
    operation = openapi["paths"][path][method.lower()]
    names = {parameter["name"] for parameter in operation.get("parameters", ())}
    for content in operation.get("requestBody", {}).get("content", {}).values():
        model = content["schema"]["$ref"].rpartition("/")[2]
        names |= openapi["components"]["schemas"][model]["properties"].keys()
    return names


@cache
def _model_of(sent: frozenset[str], missing: str) -> type | None:
    """Return the smallest class of the status schema that has the sent fields and the missing one.

    Every release sends a class's first field, so an object without it is malformed rather than old.
    """
    from netqos.status import schema  # noqa: PLC0415 - would slow the start of every command

    models = [member for member in vars(schema).values() if isinstance(member, type) and is_dataclass(member)]
    names = {model: [field.name for field in fields(model)] for model in models}
    matching = [
        model for model in models if names[model][0] in sent and {*sent, missing} <= set(names[model])
    ]
    return min(matching, key=lambda model: len(names[model]), default=None)


def _empty_value(model: type, name: str) -> Any:
    (default,) = (field.default for field in fields(model) if field.name == name)
    if default is not MISSING:
        return default
    annotation = get_type_hints(model)[name]
    kind = get_origin(annotation) or annotation
    return kind() if kind in {str, list, dict} else None
