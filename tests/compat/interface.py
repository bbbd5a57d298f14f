"""List everything that programs may rely on, one line per item. As a script, it prints the list.

It reads only the commands' output, the docs that tests keep current, and the chart's values, so it also runs on a
released commit.
"""

import contextlib
import importlib
import io
import json
import re
import sys
from pathlib import Path

import yaml

PROGRAMS = {
    "netqosd": "netqos.cli.daemon",
    "netqosctl": "netqos.cli.ctl",
    "kubectl-netqos": "netqos.cli.kubectl.main",
    "netqos-controller": "netqos.cluster.runtime.main",
}


def commands():
    for program in PROGRAMS:
        overview = _output(program, "--help")
        yield from (f"{program} {flag}" for flag in _flags(overview))
        listed = re.findall(r"^    (\w+)\b", overview, re.MULTILINE)
        for command in ("manifests", "uninstall") if program == "netqos-controller" else listed:
            yield f"{program} {command}"
            yield from (f"{program} {command} {flag}" for flag in _flags(_output(program, command, "--help")))


def cluster_objects():
    """Yield the fields and short names of the custom resources, and the webhooks' routes."""
    for document in yaml.load_all(_output("netqos-controller", "manifests"), yaml.CSafeLoader):
        for webhook in document.get("webhooks", ()):
            yield f"webhook {webhook['clientConfig']['service']['path']}"
        if document["kind"] == "CustomResourceDefinition":
            names = document["spec"]["names"]
            yield from (
                f"resource {names['kind']} as {name}" for name in (names["plural"], *names["shortNames"])
            )
            for version in document["spec"]["versions"]:
                keys = _keys(version["schema"]["openAPIV3Schema"], {})
                yield from (f"resource {names['kind']} {version['name']} {key}" for key in keys)


def chart_values(values, path=""):
    for key, value in values.items():
        yield f"value {path}{key}"
        if isinstance(value, dict):
            yield from chart_values(value, f"{path}{key}.")


def status_api(docs):
    document = json.loads((docs / "openapi.json").read_text())
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"route {method.upper()} {path}"
            yield from (f"{route} -> {status}" for status in operation["responses"])
            yield from (f"{route} ?{parameter['name']}" for parameter in operation.get("parameters", ()))
    for name, schema in document["components"]["schemas"].items():
        yield from (f"json {name}.{key}" for key in schema.get("properties", ()))


def metrics(docs):
    rows = re.findall(
        r"^\| `(netqos_\w+)` \| (\w+) \| ([^|]+) \|", (docs / "metrics.md").read_text(), re.MULTILINE
    )
    yield from (f"metric {name} {kind} {labels}" for name, kind, labels in rows)


def controller_metrics(docs):
    section = (docs / "cluster/reference.md").read_text().partition("\n## Metrics\n")[2].partition("\n## ")[0]
    for names, labels in re.findall(r"^\| (`[^|]+)\|([^|]*)\|", section, re.MULTILINE):
        for name in _quoted(names):
            yield " ".join([f"metric netqos_controller_{name}", *_quoted(labels)])


def findings(docs):
    codes = re.findall(r"^\| `([a-z0-9-]+)` \|", (docs / "findings.md").read_text(), re.MULTILINE)
    yield from (f"finding {code}" for code in codes)


def configuration_keys():
    schema = importlib.import_module("netqos.settings.schema").Config.model_json_schema(mode="validation")
    return (f"config {key}" for key in _keys(schema, schema["$defs"]))


def python_names(docs):
    """Yield `python MODULE NAME...` for the stable names."""
    text = (docs / "writing-a-backend.md").read_text()
    for module, names in re.findall(r"^\| `(netqos\.[\w.]+)` \| (.+) \|$", text, re.MULTILINE):
        yield " ".join(["python", module, *_quoted(names)])


def without_python(root):
    docs, values = root / "docs", yaml.safe_load((root / "daemonset/chart/values.yaml").read_text())
    agent = {*status_api(docs), *metrics(docs), *findings(docs), *configuration_keys()}
    return {*commands(), *agent, *cluster_objects(), *controller_metrics(docs), *chart_values(values)}


def _keys(node, definitions, path=""):
    """Yield the dotted path of every property of a JSON schema."""
    node = definitions[node["$ref"].rpartition("/")[2]] if "$ref" in node else node
    for variant in (*node.get("anyOf", ()), *filter(None, [node.get("items")])):
        yield from _keys(variant, definitions, path)
    for key, child in node.get("properties", {}).items():
        yield f"{path}{key}"
        yield from _keys(child, definitions, f"{path}{key}.")


def _quoted(text):
    return re.findall(r"`(\w+)`", text)


def _output(program, *words):
    with contextlib.redirect_stdout(io.StringIO()) as output, contextlib.suppress(SystemExit):
        importlib.import_module(PROGRAMS[program]).main(list(words))
    return output.getvalue()


def _flags(help_text):
    return re.findall(r"^  (?:-\w[^,\n]*, )?(--[\w-]+)", help_text, re.MULTILINE)


if __name__ == "__main__":
    checkout = Path(sys.argv[1])
    print(*sorted(without_python(checkout)), *python_names(checkout / "docs"), sep="\n")
