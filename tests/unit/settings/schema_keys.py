"""The keys of the configuration schema, found by what they accept and not by their names or markers."""

import json
from functools import cache
from typing import get_args

from pydantic import BaseModel

from netqos.parsing.issues import path_text
from netqos.parsing.spellings import read_document
from netqos.settings.loader import settings_of
from netqos.settings.schema import Config

REQUIRED = {
    "uplinks": {"name": "eth0"},
    "pools": {"nodeSelector": {}},
    "batchPods": {"matchLabels": {"a": "b"}},
    "namespaces": {"match": ["ci"]},
    "workloads": {"name": "web", "match": {"unit": "web.service"}},
}


def _paths(annotation, path):
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for field in annotation.model_fields.values():
            yield (*path, field.alias)
            yield from _paths(field.annotation, (*path, field.alias))
    is_list = getattr(annotation, "__origin__", None) is tuple
    for argument in get_args(annotation):
        yield from _paths(argument, (*path, 0) if is_list else path)


def load(path, value):
    """Return the errors and the notices about one key, in a file that sets only that."""
    tree = value
    for step in reversed(path):
        tree = (
            [tree]
            if step == 0
            else {step: [REQUIRED.get(step, {}) | tree[0]] if isinstance(tree, list) else tree}
        )
    root, problems = read_document(json.dumps(tree, ensure_ascii=False), "netqos.yaml")
    assert not problems
    settings, issues = settings_of(root)
    notices = [notice for notice in settings.notices if notice.message.startswith(f"{path_text(path)}:")]
    return [issue for issue in issues if issue.path[: len(path)] == path], notices


@cache
def keys_accepting(value):
    """Return the keys that accept a value, except those that take any name."""
    return [path for path in _paths(Config, ()) if not load(path, value)[0] and load(path, "2X")[0]]
