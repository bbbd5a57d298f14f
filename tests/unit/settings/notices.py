"""Read the findings that a configuration causes."""

from __future__ import annotations

from netqos.model.health import Severity
from netqos.runtime.startup.modes import DONE, check_config
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import composed

NODE = "node: {bandwidth: {tx: 10G, rx: 10G}}\nkubernetes: {enable: false}\n"
WORKLOAD = "workloads:\n- name: web\n  match: {addresses: [10.88.0.10]}\n"
RULE = "{matchs: [{type: port, expr: '=80'}], actions: [{action: bandwidth_max, value: 10000}]}"


def reported(text, tmp_path):
    """Return the findings of status, after checking that `--check-config` prints the same ones and succeeds."""
    path = tmp_path / "netqos.yaml"
    path.write_text(NODE + text)
    code, output = check_config(path)
    findings = composed(settings=parse_documents([(path.name, NODE + text)])).findings
    assert code == DONE
    for line, finding in zip(output.splitlines()[1:], findings, strict=True):
        assert finding.severity is Severity.WARNING
        assert finding.message in line
    return findings
