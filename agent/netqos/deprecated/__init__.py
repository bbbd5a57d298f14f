"""Keep the import paths of earlier releases working, with a `DeprecationWarning`.

`aliases` lists where each name is now. A new location is imported only when its old name is used.
"""

import importlib
import sys
import warnings
from collections.abc import Mapping, Sequence
from functools import partial, wraps
from importlib.machinery import ModuleSpec, PathFinder
from types import FunctionType, ModuleType

from netqos.deprecated.aliases import MOVED_MODULES, MOVED_NAMES, RENAMED_KEYWORDS

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # importlib.abc loads importlib.resources, which would slow the start of every command


def install() -> None:
    """Add the import hook that serves the old paths."""
    sys.meta_path.insert(0, _AliasFinder())


class _AliasFinder:
    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        if name not in MOVED_MODULES and name not in MOVED_NAMES:
            return None
        existing = PathFinder.find_spec(name, path)
        spec = existing or ModuleSpec(name, None)
        spec.loader = _AliasLoader(existing.loader if existing else None)
        return spec


class _AliasLoader(Loader):
    """Runs the module's own loader, if the module still exists, and adds a `__getattr__` for the old names."""

    def __init__(self, loader: Loader | None) -> None:
        self._loader = loader

    def create_module(self, _spec: ModuleSpec) -> None:
        """Leave that to the import system."""

    def exec_module(self, module: ModuleType) -> None:
        if self._loader is not None:
            self._loader.exec_module(module)
        vars(module)["__getattr__"] = partial(_resolve, module.__name__)


def _resolve(module: str, name: str) -> object:
    location = MOVED_NAMES.get(module, {}).get(name)
    if location is None and module in MOVED_MODULES and not name.startswith("_"):
        location = f"{MOVED_MODULES[module]}:{name}"
    if location is not None:
        new_module, _, new_name = location.partition(":")
        names = vars(importlib.import_module(new_module))
        if new_name in names:
            message = f"{module}.{name} is deprecated; use {new_module}.{new_name}"
            warnings.warn(message, DeprecationWarning, stacklevel=2)
            value = names[new_name]
            if module in RENAMED_KEYWORDS:
                return _with_old_keywords(value, RENAMED_KEYWORDS[module])
            return value
    raise AttributeError(f"module {module!r} has no attribute {name!r}")


def _with_old_keywords(function: object, new_by_old: Mapping[str, str]) -> object:
    """Let a function accept the old name of a parameter too. Any other object stays as it is."""
    defined = getattr(function, "__wrapped__", function)  # behind a decorator such as lru_cache
    if not callable(function) or not isinstance(defined, FunctionType):
        return function
    parameters = defined.__code__.co_varnames[: defined.__code__.co_argcount]
    if set(new_by_old.values()).isdisjoint(parameters):
        return function

    @wraps(function)
    def call(*arguments: object, **keywords: object) -> object:
        renamed = {
            new_by_old.get(keyword, keyword): _view_to_bytes(value) for keyword, value in keywords.items()
        }
        return function(*map(_view_to_bytes, arguments), **renamed)

    return call


def _view_to_bytes(argument: object) -> object:
    """The old netlink decoders took a memoryview, and the current ones need bytes."""
    return bytes(argument) if isinstance(argument, memoryview) else argument
