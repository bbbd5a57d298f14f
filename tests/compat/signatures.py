"""Read and compare the parameters of Python names.

As a script, it prints those of the dotted names on its standard input as JSON. It imports only these names, so it
also runs on a released commit.
"""

import enum
import importlib
import inspect
import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

_PACKAGES = ("netqos", "bench", "testbed", "tests")


class Parameter(NamedTuple):
    name: str
    kind: str
    """The name of a kind of `inspect.Parameter`."""
    is_required: bool


def resolve(name: str) -> object:
    module, _, attribute = name.rpartition(".")
    return getattr(importlib.import_module(module), attribute)


def parameters_of(function: Callable[..., object]) -> list[Parameter]:
    parameters = []
    for name, parameter in inspect.signature(function).parameters.items():
        kind = parameter.kind.name
        is_required = parameter.default is parameter.empty and not kind.startswith("VAR_")
        parameters.append(Parameter(name, kind, is_required))
    return parameters


def read(names: Iterable[str]) -> dict[str, list[Parameter]]:
    """Return the parameters of each function, and of each class's constructor and public methods."""
    return dict(signature for name in names for signature in _signatures(name, resolve(name)))


def breaks(released: Sequence[Parameter], current: Sequence[Parameter]) -> Iterator[str]:
    """Yield each reason why a call with the released parameters could fail or change its meaning."""
    positional = [new for new in current if new.kind.startswith("POSITIONAL")]
    keywords = {new.name: new for new in current if new.kind in {"POSITIONAL_OR_KEYWORD", "KEYWORD_ONLY"}}
    released_names = {old.name for old in released}
    always_passed = set()
    for index, old in enumerate(released):
        if old.kind.startswith("VAR_"):
            if old.kind not in {new.kind for new in current}:
                yield f"{old.name} is gone"
            elif old.kind == "VAR_POSITIONAL" and len(positional) != index:
                yield f"{old.name} has moved"
            continue
        at_position = positional[index] if index < len(positional) else None
        new = at_position if old.kind == "POSITIONAL_ONLY" else keywords.get(old.name)
        if new is None:
            yield f"{old.name} is gone"
            continue
        if old.kind == "POSITIONAL_OR_KEYWORD" and new != at_position:
            # A parameter may get a new name if its old one stays as an optional keyword.
            is_alias = new.kind == "KEYWORD_ONLY" and not new.is_required
            if not (is_alias and at_position and at_position.name not in released_names):
                yield f"{old.name} has moved"
        if old.is_required:
            always_passed.add(new)
    yield from (f"{new.name} is required" for new in current if new.is_required and new not in always_passed)


def _signatures(name: str, value: object) -> Iterator[tuple[str, list[Parameter]]]:
    if not inspect.isclass(value):
        if _is_project_function(value):
            yield name, parameters_of(value)
        return
    if not issubclass(value, enum.Enum) and not getattr(value, "_is_protocol", False):
        try:
            yield name, parameters_of(value)
        except ValueError:  # the constructor is built in, as an exception's is
            yield name, [Parameter("args", "VAR_POSITIONAL", is_required=False)]
    for attribute in dir(value):
        # Only pytest calls a contract's tests, and their parameters are fixtures.
        is_public = attribute == "__call__" or not attribute.startswith(("_", "test_"))
        if is_public and _is_project_function(method := getattr(value, attribute, None)):
            takes_self = inspect.isfunction(inspect.getattr_static(value, attribute))
            yield f"{name}.{attribute}", parameters_of(method)[takes_self:]


def _is_project_function(value: object) -> bool:
    return inspect.isroutine(value) and (getattr(value, "__module__", None) or "").startswith(_PACKAGES)


if __name__ == "__main__":
    json.dump(read(sys.stdin.read().split()), sys.stdout)
