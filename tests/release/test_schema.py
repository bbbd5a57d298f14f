"""Helm and the agent reject the same `config` values, and Helm's errors are sentences."""

from __future__ import annotations

import json
import re
import subprocess
import tomllib

import pytest
import yaml

from netqos.parsing.issues import InvalidConfiguration
from netqos.runtime.validation import parse_and_validate
from netqos.settings.loader import parse_documents
from testbed.environment import ROOT
from testbed.manifests import RenderFailed, helm
from tools.chart_schema.backends import BUNDLED
from tools.chart_schema.schema import FILE, generated

PLACES = """
{node: {name: X}}; {node: {uplinks: [X]}}; {node: {uplinks: [{name: eth0, bandwidth: X}]}}; {node: {bandwidth: X}}
{node: {allowSmallTotal: true, bandwidth: {tx: X}}}; {policy: X}; {policy: {enable: X}}; {classes: {LS: X}}
{policy: {levels: {L0: {txMin: X}}}}; {policy: {levels: {l2: {rxMax: X}}}}; {backends: [X]}; {onExit: X}
{policy: {namespaces: [{match: [X]}]}}; {policy: {namespaces: [{match: [a], dscp: [X]}]}}
{workloads: [{name: a, match: {unit: X}}]}; {workloads: [{name: a, match: {addresses: [X]}}]}
{workloads: [{name: a, match: {cgroup: /a}, limits: {egress: X}}]}; {loop: {hold: X}}
{loop: {contendedInterval: 5ms, interval: X}}; {kubernetes: {enable: X}}; {paths: {state: X}}; {metrics: {listen: X}}
{log: {level: X}}; {node: {bandwidth: {rx: X}}}; {workloads: [{name: X, match: {cgroup: /a}}]}
{workloads: [{name: a, match: {cgroup: X}}]}; {node: {uplinks: X}}
{node: {allowSmallTotal: X, uplinks: [{name: eth0, bandwidth: {tx: 1M}}]}}; {kubernetes: {loadInterval: X}}
{workloads: [{name: a, match: X}]}; {paths: {socket: X}}; {backends: [tc, X]}
{policy: {levels: {}, networkQOSStrategy: X}}
{controller: {customKinds: [{resource: X, parts: [{template: spec.t}]}]}}
{loop: {enter: 100%, enterBacklogged: 100%, leave: X}}; {node: {hostIngress: X}}
{policy: {levels: {l2: {txPodPacketRate: X}}}}; {workloads: [{name: a, match: {cgroup: /a}, limits: {egressBurst: X}}]}
"""
WORDS = """
Yes OFF Auto 10M 1.5Gi +1e9 0m 20000000000m 10mbit 10Mbps 10mbps 10MB 5000bps 10m 10K 10g 1000 999 1k 0.999k 0.97Ki
0.98Ki 9999999 10000000 9.999M 9.5Mi 9.6Mi 0.01G 0.009G 1P 1.001P 1000T 1001T 909Ti 910Ti 1E 1e3 1e2 1e15 2e15 1e99
-1M -0 0 0G 1.2.3M .5G 5.G 010M 12.5% 099% 101% 0% 0.0% -1% 30 1m0.0s 50ms 4ms 5ms 0.004s 10s 10.1s 0s 61s 2s 1.9s 11m
1h s 1s1m L0 L1 l3 eth* eth0.7 lo netqos-ifb abcdefghijklmnop prod-* ef 0-39 63 64 a.service a.timer fd00::1 ::1 fe80::1
10.0.0.7 10.0.0.7/32 10.0.0.0/8 10.0.0.256 127.0.0.1 224.0.0.1 [::1]:1 a:65535 a:65536 :80 /a /a/ /a/../b
/sys/fs/cgroup/a a/b Restore INFO tc a..b -a jobs.v1.a.b
"""
VALUES = [
    *(
        None,
        True,
        False,
        0,
        7,
        -1,
        999,
        1000,
        1.5,
        20_000_000,
        2 * 10**15,
        {},
        [],
        ["eth0"],
        ["eth0", "eth0"],
        "",
    ),
    *({"unit": "a.service"}, {"unit": "a.service", "cgroup": "/a"}, "a" * 64, "/" + "a" * 107),
    *("auto 10 Gbit/s", "auto 1M", "auto 10m", "auto auto", "10 Mbit/s", "1 Mbit/s", "10 M", *WORDS.split()),
]

OPTION_PLACES = """
{tc: X}; {tc: {queue: X}}; {tc: {queue: {kind: X}}}; {tc: {queue: {target: X}}}; {tc: {takeover: X}}
{tc: {takeover: [X]}}; {terway: X}; {terway: {folder: X}}; {ebpf: X}; {ebpf: {egress: X}}; {ebpf: {ingress: X}}
{ebpf: {attach: X}}; {ebpf: {horizon: X}}; {ebpf: {pinPath: X}}; {ebpf: {takeover: [X]}}
{ebpf: {podNamespaces: X, ingress: edt}}; {ebpf: {podNamespaces: /a, ingress: X}}; {ebpf: {podNamespaces: X}}
"""
OPTION_WORDS = """
auto Auto edt hold police clsact tcx bfifo fq_codel tbf tbff 0ms 1ms 001ms 0001ms 00001ms 1.5ms 500ms 501ms 1000ms
1001ms 5s 20 a / // /a //a/ /a/.. /a/../b /a..b /a.b/c /run/bpffs/a /run/bpffs/a.b /sys/fs/bpf/a/.b/c /run/bpffs/./a
"""
OPTION_VALUES = [None, True, 7, "", [], ["tbf"], {}, {"kind": "bfifo"}, {"zap": 1}, *OPTION_WORDS.split()]


def is_accepted(config, parse=parse_documents):
    try:
        parse([("values.yaml", json.dumps(config))])
    except InvalidConfiguration:
        return False
    return True


def test_schema_is_current():
    assert FILE.read_text(encoding="utf-8") == generated(), (
        "run: ./dev run python -m tools.chart_schema.schema"
    )


def test_every_bundled_backend_has_a_schema():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert BUNDLED.keys() == project["entry-points"]["netqos.backends"].keys()


def filled(places, values):
    """Yield, for each place, the documents that have one of the values instead of X."""
    for place in places.strip().replace("\n", ";").split(";"):
        template = json.dumps(yaml.safe_load(place))
        yield [json.loads(template.replace('"X"', json.dumps(one))) for one in values]


def test_helm_and_the_agent_reject_the_same_values(upstream_programs, tmp_path):
    configs = [yaml.safe_load((ROOT / "systemd" / "netqos.yaml").read_text(encoding="utf-8")) or {}]
    for candidates in filled(PLACES, VALUES):
        assert any(map(is_accepted, candidates)), candidates[0]
        configs += candidates
    expect_same_verdicts(configs, parse_documents, upstream_programs, tmp_path)


def test_helm_and_the_backends_reject_the_same_options(upstream_programs, tmp_path):
    configs = [{"backendOptions": one} for some in filled(OPTION_PLACES, OPTION_VALUES) for one in some]
    expect_same_verdicts(configs, parse_and_validate, upstream_programs, tmp_path)


def expect_same_verdicts(configs, parse, upstream_programs, tmp_path):
    invalid = {index for index, config in enumerate(configs) if not is_accepted(config, parse)}
    schema = json.loads(FILE.read_text(encoding="utf-8"))
    schema["properties"] = {"configs": {"items": schema["properties"]["config"]}}
    (tmp_path / "values.schema.json").write_text(json.dumps(schema))
    (tmp_path / "values.yaml").write_text(json.dumps({"configs": configs}))
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: all, version: 1.0.0}")
    for name in ("helm3", "helm4"):
        command = [upstream_programs[name], "template", tmp_path]
        errors = subprocess.run(command, capture_output=True, text=True, check=False).stderr
        rejected = set(map(int, re.findall(r"at '/configs/(\d+)", errors)))
        assert [configs[index] for index in sorted(rejected - invalid)] == [], "only Helm rejects them"
        assert [configs[index] for index in sorted(invalid - rejected)] == [], "only the agent rejects them"
        assert "pattern '" not in errors


def ebpf(**options):
    return {"backendOptions": {"ebpf": options}}


def test_helm_accepts_other_backends_and_their_options(renderer):
    config = {"backends": ["tc", "ct", "tcx", "ebpf2"], "backendOptions": {"tcx": {"horizon": "5s"}}}
    assert helm(renderer, "qos", {"config": config})


def levels(**values):
    return {"policy": {"levels": values}}


@pytest.mark.parametrize(
    ("config", "error"),
    [
        ({"policy": {"enabled": True}}, "/config/policy': additional properties 'enabled'"),
        ({"node": {"bandwidth": "10G"}}, "node/bandwidth': value must be 'a map such as {tx: 10G"),
        ({"node": {"bandwidth": {"tx": 1000}}}, "bandwidth/tx': value must be '10M or more"),
        (
            levels(l1={"txMin": "10m"}),
            "l1/txMin': value must be 'a percentage from 0% to 100%; bits per second",
        ),
        (levels(l0={"txMin": "50%"}), "l0: txMin is 50%, but l1 and l2 leave 40%"),
        (ebpf(horizon="5s"), "ebpf/horizon': value must be '1ms to 500ms"),
        (ebpf(pinpath="/x"), "backendOptions/ebpf': additional properties 'pinpath'"),
        (ebpf(pinPath="/run/bpffs/a.b"), "ebpf/pinPath': value must be 'a folder without dots"),
        ({"backends": ["ebfp"]}, "backends/0': value must be 'ebpf'"),
        ({"backendOptions": {"treway": {}}}, "treway': value must be 'under the key terway'"),
        ({"workloads": [{"name": "a"}]}, "missing property 'match'"),
        (levels(l1={"txMin": "50%", "txMax": "40%"}), "l1: txMin (50%) is over txMax (40%)"),
        (levels(l2={"rxMin": "1G", "rxMax": 900_000_000}), "l2: rxMin (1G) is over rxMax (900000000)"),
        (levels(L1={"rxMin": "50%"}, l2={"rxMin": "49.5%"}), "rxMin of l1 and l2 add up to 99.5%"),
    ],
)
def test_helm_says_why_a_config_is_invalid(config, error, renderer):
    assert not is_accepted(config, parse_and_validate)
    with pytest.raises(RenderFailed, match=re.escape(error)):
        helm(renderer, "qos", {"config": config})


@pytest.mark.parametrize(
    "config",
    [
        levels(l0={"txMin": "1%"}, l1={"txMin": "50%", "txMax": "50%"}, l2={"txMin": "49%", "rxMin": "60%"}),
        levels(l0={"txMin": "50%", "rxMin": "90%"}, l1={"txMax": "20%", "rxMin": "10M"}),
        levels(l0={"txMin": "1%", "rxMin": "40%"}, l1={"txMin": "75%"}),
        levels(l0=None, l1={"txMin": "900M", "txMax": "1G", "rxMin": "1G", "rxMax": "50%"}),
        levels(l1={"txMin": "1G", "txMax": "1Gi", "rxMin": "30%", "rxMax": 0}),
    ],
)
def test_helm_accepts_levels_that_fit(config, renderer):
    assert is_accepted(config, parse_and_validate)
    assert helm(renderer, "qos", {"config": config})
