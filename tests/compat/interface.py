"""List everything that programs may rely on, one line per item. As a script, it prints the list.

It reads only `--help`, the docs that tests keep current, and importable names, so it also runs on the released commit.
"""

import ast
import importlib
import json
import re
import subprocess
import sys
from pathlib import Path

OFFERED_PACKAGES = ("backend", "engine", "errors", "host", "model", "testing")


def commands():
    yield from (f"netqosd {flag}" for flag in _flags(_help("daemon")))
    overview = _help("ctl")
    yield from (f"netqosctl {flag}" for flag in _flags(overview))
    for command in re.findall(r"^    (\w+)\b", overview, re.MULTILINE):
        yield f"netqosctl {command}"
        yield from (f"netqosctl {command} {flag}" for flag in _flags(_help("ctl", command)))


def status_api(docs):
    document = json.loads((docs / "openapi.json").read_text())
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"route {method.upper()} {path}"
            yield from (f"{route} -> {status}" for status in operation["responses"])
            yield from (f"{route} ?{one['name']}" for one in operation.get("parameters", ()))
    for name, schema in document["components"]["schemas"].items():
        yield from (f"json {name}.{key}" for key in schema.get("properties", ()))


def metrics(docs):
    rows = re.findall(
        r"^\| `(netqos_\w+)` \| (\w+) \| ([^|]+) \|", (docs / "metrics.md").read_text(), re.MULTILINE
    )
    yield from (f"metric {name} {kind} {labels}" for name, kind, labels in rows)


def findings(docs):
    codes = re.findall(r"^\| `([a-z0-9-]+)` \|", (docs / "findings.md").read_text(), re.MULTILINE)
    yield from (f"finding {code}" for code in codes)


def configuration_keys():
    schema = importlib.import_module("netqos.settings.schema").Config.model_json_schema(mode="validation")

    def keys(node, path):
        node = schema["$defs"][node["$ref"].rpartition("/")[2]] if "$ref" in node else node
        for variant in (*node.get("anyOf", ()), *filter(None, [node.get("items")])):
            yield from keys(variant, path)
        for key, child in node.get("properties", {}).items():
            yield f"config {path}{key}"
            yield from keys(child, f"{path}{key}.")

    return keys(schema, "")


def python_names(source):
    """Yield `python MODULE NAME...` for the public definitions of each offered module."""
    for path in sorted((source / "netqos").rglob("*.py")):
        parts = path.relative_to(source).with_suffix("").parts
        if parts[1] in OFFERED_PACKAGES and parts[-1] != "__main__":
            module = ".".join(parts).removesuffix(".__init__")
            names = getattr(importlib.import_module(module), "__all__", None) or _defined(path)
            yield " ".join(["python", module, *sorted(set(names))])


def without_python(root):
    docs = root / "docs"
    return {*commands(), *status_api(docs), *metrics(docs), *findings(docs), *configuration_keys()}


def _defined(path):
    for node in ast.parse(path.read_text()).body:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                names = [name]
            case ast.Assign() | ast.AnnAssign():
                stored = (one for one in ast.walk(node) if isinstance(one, ast.Name))
                targets = node.targets if isinstance(node, ast.Assign) else [node.target]
                names = [one.id for one in stored if any(one in ast.walk(target) for target in targets)]
            case _:
                names = []
        yield from (name for name in names if not name.startswith("_"))


def _help(program, *words):
    command = [sys.executable, "-m", f"netqos.cli.{program}", *words, "--help"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def _flags(help_text):
    return re.findall(r"^  (?:-\w, )?(--[\w-]+)", help_text, re.MULTILINE)


if __name__ == "__main__":
    checkout = Path(sys.argv[1])
    print(*sorted(without_python(checkout)), *python_names(checkout / "agent"), sep="\n")
