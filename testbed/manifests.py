"""Render daemonset/ with `kubectl kustomize` and `helm template`.

`renderer` is the folder that contains both programs, as provided by the fixture of that name.
"""

from __future__ import annotations

import copy
import functools
import json
import os
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

import yaml

from netqos.settings.loader import parse_documents
from netqos.settings.values import Settings
from testbed.apiserver.client import Document
from testbed.environment import ROOT

DAEMONSET = ROOT / "daemonset"
CHART = DAEMONSET / "chart"


class RenderFailed(Exception):
    """kustomize or helm failed. The message is the program's error output."""


def kustomize(renderer: Path, overlay: str) -> list[Document]:
    """Render an overlay."""
    return _documents(_run_once(renderer / "kubectl", "kustomize", str(DAEMONSET / "overlays" / overlay)))


def with_component(
    renderer: Path, overlay: str, component: str | tuple[str, ...], folder: Path
) -> list[Document]:
    """Render an overlay with one or more components, using a kustomization written to `folder`."""
    names = [component] if isinstance(component, str) else component
    text = {
        "resources": [_relative(DAEMONSET / "overlays" / overlay, folder)],
        "components": [_relative(DAEMONSET / "components" / name, folder) for name in names],
    }
    (folder / "kustomization.yaml").write_text(json.dumps(text), encoding="utf-8")
    return _documents(_run(renderer / "kubectl", "kustomize", str(folder)))


def helm(renderer: Path, namespace: str, values: Mapping[str, object] | None = None) -> list[Document]:
    """Render the chart, including its CRDs."""
    arguments = ["template", "netqos", str(CHART), f"--namespace={namespace}", "--include-crds", "--values=-"]
    return _documents(_run_once(renderer / "helm", *arguments, stdin=json.dumps(values or {})))


def by_name(documents: Iterable[Document]) -> dict[tuple[str, str], Document]:
    """Index objects by kind and name."""
    return {(document["kind"], document["metadata"]["name"]): document for document in documents}


def without_chart_config(documents: Iterable[Document]) -> list[Document]:
    """Return copies of the chart's objects without its own configuration files, which kustomize does not have."""
    copies = copy.deepcopy(list(documents))
    for document in copies:
        if (document["kind"], document["metadata"]["name"]) == ("ConfigMap", "netqos"):
            document["data"] = {"netqos.yaml": document["data"]["netqos.yaml"]}
        elif document["kind"] in {"DaemonSet", "Deployment"}:
            volumes = document["spec"]["template"]["spec"]["volumes"]
            (source,) = (volume["configMap"] for volume in volumes if volume["name"] == "config")
            source["items"] = [item for item in source["items"] if item["key"] == "netqos.yaml"]
            if document["kind"] == "DaemonSet":
                del source["items"]
            else:
                document["spec"]["template"]["metadata"].pop("annotations", None)
    return copies


def settings_of(documents: Iterable[Document]) -> Settings:
    """Return the settings that an agent reads from the files that its pod mounts."""
    objects = by_name(documents)
    files = objects["ConfigMap", "netqos"]["data"]
    volumes = objects["DaemonSet", "netqos"]["spec"]["template"]["spec"]["volumes"]
    (source,) = (volume["configMap"] for volume in volumes if volume["name"] == "config")
    paths = {item["path"]: item["key"] for item in source.get("items", ()) if item["key"] in files}
    keys = ["netqos.yaml", *(paths[path] for path in sorted(paths) if path.startswith("conf.d/"))]
    return replace(parse_documents([(key, files[key]) for key in keys]), places={})


def is_hook(document: Document) -> bool:
    """Return whether an object is a Helm hook."""
    return "helm.sh/hook" in document["metadata"].get("annotations", {})


def is_for_cleanup(document: Document) -> bool:
    """Return whether an object belongs to the cleanup job, which only the chart has."""
    return bool(document["metadata"]["name"].startswith("netqos-cleanup"))


def _relative(path: Path, start: Path) -> str:
    """Return a relative path, because kustomize rejects absolute ones."""
    return os.path.relpath(path, start)


def _run(program: Path, *arguments: str, stdin: str = "") -> str:
    done = subprocess.run(
        [str(program), *arguments], input=stdin, capture_output=True, text=True, check=False, timeout=30
    )
    if done.returncode != 0:
        raise RenderFailed(done.stderr.strip())
    return done.stdout


_run_once = functools.cache(_run)
"""For the files in daemonset/, which many tests render with the same arguments."""


def _documents(text: str) -> list[Document]:
    return [document for document in yaml.load_all(text, yaml.CSafeLoader) if document]
