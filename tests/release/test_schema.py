"""Helm rejects a malformed `config`, and accepts what the agent accepts."""

from __future__ import annotations

import json
import subprocess

import pytest
import yaml

from netqos.parsing.issues import InvalidConfiguration
from netqos.settings.loader import parse_documents
from tests.environment import ROOT
from tests.kube.manifests import RenderFailed, helm
from tests.release.schema import FILE, generated

PLACES = """
{node: {name: X}}; {node: {uplinks: [X]}}; {node: {uplinks: [{name: eth0, bandwidth: X}]}}; {node: {bandwidth: X}}
{node: {allowSmallTotal: true, bandwidth: {tx: X}}}; {policy: X}; {policy: {enable: X}}; {classes: {LS: X}}
{policy: {levels: {L1: {txMin: X}}}}; {policy: {levels: {l2: {rxMax: X}}}}; {backends: [X]}; {onExit: X}
{policy: {namespaces: [{match: [X]}]}}; {policy: {namespaces: [{match: [a], dscp: [X]}]}}; {backendOptions: {tc: X}}
{workloads: [{name: a, match: {unit: X}}]}; {workloads: [{name: a, match: {addresses: [X]}}]}
{workloads: [{name: a, match: {cgroup: /a}, limits: {egress: X}}]}; {loop: {hold: X}}; {loop: {enter: X}}
{kubernetes: {enable: X}}; {paths: {state: X}}; {metrics: {listen: X}}; {log: {level: X}}
"""
VALUES = [
    *(None, True, 0, 7, 20_000_000, {}, "Yes", "OFF", "Auto", "auto 10 Gbit/s", "10M", "1.5Gi", "+1e9", "0m"),
    *("20000000000m", "10 Mbit/s", "10mbit", "10Mbps", "5000bps", "12.5%", "100%", "099%", "1m0.0s", "50ms"),
    *(
        "L0",
        "eth*",
        "eth0.7",
        "prod-*",
        "ef",
        "0-39",
        "a.service",
        "fd00::1",
        "[::1]:1",
        "/a",
        "Restore",
        "INFO",
    ),
]


def is_accepted(config):
    try:
        parse_documents([("values.yaml", json.dumps(config))])
    except InvalidConfiguration:
        return False
    return True


def test_schema_is_current():
    assert FILE.read_text(encoding="utf-8") == generated(), "run: ./dev run python -m tests.release.schema"


def test_helm_accepts_what_the_agent_accepts(upstream_programs, tmp_path):
    configs = [yaml.safe_load((ROOT / "systemd" / "netqos.yaml").read_text(encoding="utf-8")) or {}]
    for place in PLACES.strip().replace("\n", ";").split(";"):
        candidates = [yaml.safe_load(place.replace("X", json.dumps(one))) for one in VALUES]
        accepted = list(filter(is_accepted, candidates))
        assert accepted, place
        configs += accepted
    schema = json.loads(FILE.read_text(encoding="utf-8"))
    schema["properties"] = {"configs": {"items": schema["properties"]["config"]}}
    (tmp_path / "values.schema.json").write_text(json.dumps(schema))
    (tmp_path / "values.yaml").write_text(json.dumps({"configs": configs}))
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: all, version: 1.0.0}")
    for name in ("helm3", "helm4"):
        command = [upstream_programs[name], "template", tmp_path]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("config", "where"),
    [
        ({"policy": {"enabled": True}}, "enabled"),
        ({"node": {"bandwidth": "10G"}}, "node/bandwidth"),
        ({"policy": {"levels": {"l1": {"txMin": "10m"}}}}, "l1/txMin"),
        ({"workloads": [{"name": "a"}]}, "match"),
    ],
)
def test_helm_rejects_a_malformed_config(config, where, renderer):
    assert not is_accepted(config)
    with pytest.raises(RenderFailed, match=where):
        helm(renderer, "qos", {"config": config})
