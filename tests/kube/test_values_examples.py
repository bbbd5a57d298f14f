"""The manual's chart values, applied to those of the README's install. No page may undo another."""

import re

import pytest
import yaml

from testbed.environment import ROOT
from testbed.manifests import by_name, helm

PAGES = {path: path.read_text() for path in (ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md")))}
QUICKSTART = yaml.safe_load((ROOT / "daemonset/quickstart.yaml").read_text())
VALUES_BLOCK = re.compile(r"^```yaml\n((?:config|controller|monitoring):\n.*?)^```", re.MULTILINE | re.DOTALL)


def examples():
    for path, text in PAGES.items():
        if path.parent.name in {"install", "tasks"}:
            for number, block in enumerate(VALUES_BLOCK.findall(text)):
                yield pytest.param(yaml.safe_load(block), id=f"{path.stem}-{number}")


def merged(values, changes):
    """Merge as Helm does: maps key by key, and anything else whole."""
    if not isinstance(values, dict) or not isinstance(changes, dict):
        return changes
    return values | {key: merged(values.get(key), change) for key, change in changes.items()}


@pytest.mark.parametrize("example", list(examples()))
def test_an_example_is_valid_and_keeps_the_levels_of_the_namespaces(renderer, example):
    objects = by_name(helm(renderer, "netqos-system", merged(QUICKSTART, example)))
    config = yaml.safe_load(objects["ConfigMap", "netqos"]["data"]["values.yaml"])
    assert config["policy"]["namespaces"] == QUICKSTART["config"]["policy"]["namespaces"]


def test_the_quickstart_opens_l0_only_to_the_system_namespaces():
    entries = QUICKSTART["config"]["policy"]["namespaces"]
    with_l0 = [entry["match"] for entry in entries if "l0" in entry.get("levels", ["l0"])]
    assert (with_l0, entries[-1]["match"]) == ([["kube-system", "netqos-system"]], ["*"])


def test_only_the_readme_and_the_steps_for_docker_tell_the_first_install():
    pages = [path.name for path, text in PAGES.items() if "--create-namespace" in text]
    assert pages == ["README.md", "chart-values.md"]


@pytest.mark.parametrize("path", PAGES, ids=lambda path: str(path.relative_to(ROOT)))
def test_no_command_resets_the_values_or_bypasses_the_values_file(path):
    text = PAGES[path].replace("\\\n", "")
    for command in re.findall(r"helm upgrade netqos .*", text):
        assert "--reset-then-reuse-values" in command
        assert "--set config." not in command
    assert "--set-json" not in text
