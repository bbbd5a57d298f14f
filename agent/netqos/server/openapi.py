"""Generate the OpenAPI 3.1 document of the status API from the route table and the schema.

Regenerate the checked-in copy with `python -m netqos.server.openapi > docs/openapi.json`.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable

from pydantic import TypeAdapter

import netqos
from netqos.server.routes import ROUTES, Parameter, Route
from netqos.status.schema import API, ErrorWire

Json = dict[str, object]

ERROR_DESCRIPTIONS = {
    403: "The client must have uid 0",
    404: "No such pod or override",
    409: "Several pods have this name",
    415: "The body is not JSON",
    422: "Invalid values; `problems` lists them all",
    503: "Temporarily unavailable; try again",
}


def document() -> bytes:
    """Return the document as JSON."""
    schemas = _schemas()
    paths: dict[str, Json] = {}
    for route in ROUTES:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route)
    root: Json = {
        "openapi": "3.1.0",
        "info": {
            "title": "netqos status socket",
            "version": API,
            "summary": f"HTTP over a Unix socket, as served by netqosd {netqos.__version__}",
        },
        "servers": [
            {"url": "http://netqos", "description": "the Unix socket, /run/netqos/netqosd.sock by default"}
        ],
        "paths": paths,
        "components": {"schemas": schemas, "responses": {"Error": _error_response()}},
    }
    return json.dumps(root, indent=2).encode("ascii") + b"\n"


def _schemas() -> dict[str, Json]:
    schemas: dict[str, Json] = {}
    for model in _models(ROUTES):
        schema = TypeAdapter(model).json_schema(ref_template="#/components/schemas/{model}")
        schemas.update(schema.pop("$defs", {}))
        schemas[model.__name__] = schema
    return {name: _forbid_extra(_strip_titles(schemas[name])) for name in sorted(schemas)}


def _models(routes: Iterable[Route]) -> list[type]:
    used = [model for route in routes for model in (route.response, route.body) if model is not None]
    return list(dict.fromkeys([*used, ErrorWire]))


def _forbid_extra(schema: Json) -> Json:
    """Declare that the schema lists all of its properties."""
    return {**schema, "additionalProperties": False}


def _strip_titles(schema: Json) -> Json:
    """Remove the titles that pydantic derives from names; they add no information."""
    return {
        key: _strip_titles(value) if isinstance(value, dict) else value
        for key, value in schema.items()
        if not (key == "title" and isinstance(value, str))
    }


def _operation(route: Route) -> Json:
    codes = sorted({*route.errors, *((403,) if route.mutates else ())})
    errors = {str(code): {**_error_response(), "description": ERROR_DESCRIPTIONS[code]} for code in codes}
    operation: Json = {
        "operationId": route.name,
        "summary": route.summary,
        "parameters": [*_path_parameters(route.path), *map(_query_parameter, route.query)],
        "responses": {
            "200": _success_response("Success", route),
            **errors,
            "default": {"$ref": "#/components/responses/Error"},
        },
    }
    if route.body is not None:
        body = {"application/json": {"schema": _reference(route.body)}}
        operation["requestBody"] = {"required": True, "content": body}
    return operation


def _path_parameters(path: str) -> list[Json]:
    return [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in re.findall(r"{(\w+)}", path)
    ]


def _query_parameter(parameter: Parameter) -> Json:
    schema: Json = {"type": "string"}
    if parameter.values:
        schema["enum"] = list(parameter.values)
    return {
        "name": parameter.name,
        "in": "query",
        "required": parameter.required,
        "description": parameter.description,
        "schema": schema,
    }


def _success_response(description: str, route: Route) -> Json:
    schema: Json = _reference(route.response) if route.response is not None else {"type": "object"}
    return {"description": description, "content": {route.content_type: {"schema": schema}}}


def _error_response() -> Json:
    return {
        "description": "The request was rejected or failed",
        "content": {"application/json": {"schema": _reference(ErrorWire)}},
    }


def _reference(model: type) -> Json:
    return {"$ref": f"#/components/schemas/{model.__name__}"}


if __name__ == "__main__":
    sys.stdout.buffer.write(document())
