"""Helm and the agent reject the same `config` values, and Helm's errors are sentences."""

from __future__ import annotations

import json
import re
import subprocess
import tomllib
from contextlib import nullcontext
from dataclasses import replace
from itertools import product
from typing import Annotated, Any, get_args, get_origin

import pytest
import yaml
from pydantic import PlainValidator

from netqos.parsing.issues import InvalidConfiguration
from netqos.runtime.startup.validation import parse_and_validate
from netqos.settings.loader import parse_documents
from netqos.settings.schema import Config
from testbed.environment import ROOT
from testbed.manifests import RenderFailed, helm
from tools.chart_schema.backends import BUNDLED
from tools.chart_schema.schema import FILE, generated

SIBLINGS = yaml.safe_load("""
workloads: {name: a, match: {cgroup: /a}}
uplinks: {name: eth0}
namespaces: {match: [a]}
pools: {nodeSelector: {}}
batchPods: {matchLabels: {a: b}}
matchExpressions: {key: a, operator: In, values: [a]}
customKinds: {resource: jobs.v1.a.b, parts: [{template: spec.t}]}
parts: {template: spec.t}
loop: {interval: 10s, contendedInterval: 5ms, enter: 100%, enterBacklogged: 100%, leave: 0.000001%}
""")
"""By section: its required keys, and the values that leave the other keys of `loop` their whole range."""

RELATED_PLACES = """
{node: {allowSmallTotal: true, bandwidth: {tx: X}}}; {node: {allowSmallTotal: true, baseline: X}}; {backends: [tc, X]}
{node: {allowSmallTotal: X, uplinks: [{name: eth0, bandwidth: {tx: 1M}}]}}
{policy: {levels: {}, networkQOSStrategy: X}}; {policy: {namespaces: [{match: [a], levels: [X], defaultLevel: l1}]}}
{policy: {namespaces: [{match: [a], levels: [l0, L1], defaultLevel: X}]}}
{node: {delayPeers: [X]}}
{node: {pools: [{nodeSelector: {matchExpressions: [{key: a, operator: X}]}}]}}
{policy: {batchPods: [X]}}; {policy: {batchPods: [{matchLabels: X}]}}
{policy: {batchPods: [{matchExpressions: [{key: a, operator: X}]}]}}
{policy: {batchPods: [{matchExpressions: [{key: a, operator: X, values: [a]}]}]}}
{node: {allowSmallTotal: true, pools: [{nodeSelector: {}, bandwidth: {tx: X}}]}}
"""
WORDS = """
Yes OFF Auto 10M 1.5Gi +1e9 0m 20000000000m 10mbit 10Mbps 10mbps 10MB 5000bps 10m 10K 10g 1000 999 1k 0.999k 0.97Ki
0.98Ki 9999999 10000000 9.999M 9.5Mi 9.6Mi 0.01G 0.009G 1P 1.001P 1000T 1001T 909Ti 910Ti 1E 1e3 1e2 1e15 2e15 1e99
-1M -0 0 0G 1.2.3M .5G 5.G 010M 12.5% 099% 101% 0% 0.0% -1% 30 1m0.0s 50ms 4ms 5ms 0.004s 10s 10.1s 0s 61s 2s 1.9s 11m
1h s 1s1m L0 L1 l3 eth* eth0.7 lo netqos-ifb abcdefghijklmnop prod-* ef 0-39 63 64 a.service a.timer fd00::1 ::1 fe80::1
10.0.0.7 10.0.0.7/32 10.0.0.0/8 10.0.0.256 127.0.0.1 224.0.0.1 [::1]:1 a:65535 a:65536 :80 /a /a/ /a/../b
10.0.0.7:22 10.0.0.7:0 10.0.0.7:65536 127.0.0.1:22 [fd00::1]:22 [fe80::1]:22 [10.0.0.7]:22
/sys/fs/cgroup/a a/b Restore INFO l2 tc a..b -a jobs.v1.a.b spec.t Observe json In in Exists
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
        ["10.0.0.7"],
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


def places_in(kind, key=""):
    """Yield a tree for every key and list item below a type, with X in that place."""
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Annotated or type(None) in arguments:
        is_scalar = any(isinstance(argument, PlainValidator) for argument in arguments)
        yield from ["X"] if is_scalar else places_in(arguments[0], key)
        return
    if (
        kind is Any or key == "backendOptions"
    ):  # Helm leaves the former to the agent; the latter has its own test
        return
    yield "X"
    if origin is tuple:
        yield from ([inner] for inner in places_in(arguments[0], key))
    elif origin is dict:
        yield from ({"LS": inner} for inner in places_in(arguments[1]))
    else:
        for field in kind.model_fields.values():
            for inner in places_in(field.rebuild_annotation(), field.alias):
                yield siblings(key, field.alias) | {field.alias: inner}


def siblings(section, key):
    lowest = {"enterBacklogged": "0.000002%"} if (section, key) == ("loop", "enter") else {}
    return SIBLINGS.get(section, {}) | lowest


PLACES = [place for place in places_in(Config) if place != "X"]


def listed(places):
    return map(yaml.safe_load, places.strip().replace("\n", ";").split(";"))


def fill(place, value):
    return json.loads(json.dumps(place).replace('"X"', json.dumps(value)))


def settings_of(config):
    return settings_in(json.dumps(config))


def settings_in(text):
    """Return the settings without their lines in the file, or None if the agent rejects the text."""
    try:
        return replace(parse_documents([("values.yaml", text)]), places={}, notices=())
    except InvalidConfiguration:
        return None


def documented_spellings(kind):
    manual = (ROOT / "docs/configuration.md").read_text(encoding="utf-8")
    return re.findall("`(.+?)`", re.search(rf"^\| {kind} \|(.+?)\|", manual, re.MULTILINE)[1])


def is_bandwidth(place, prefix):
    """Recognise a bandwidth by its range: other quantities, such as bursts, end below 1P."""
    largest = settings_of(fill(place, f"{prefix}1P"))
    return largest is not None and largest == settings_of(fill(place, f"{prefix}1000T"))


def test_every_bandwidth_takes_every_documented_spelling():
    plain, *others = documented_spellings("bandwidth")
    for prefix in ("", "auto "):
        places = [place for place in PLACES if is_bandwidth(place, prefix)]
        assert places
        for place, spelling in product(places, others):
            config = fill(place, prefix + spelling)
            assert settings_of(config) == settings_of(fill(place, prefix + plain)), config


def with_upper_case_levels(config):
    return json.loads(re.sub(r'"l([012])":', r'"L\1":', json.dumps(config)))


def test_every_level_key_may_be_in_upper_case():
    for config in (fill(place, "10M") for place in PLACES):
        assert settings_of(with_upper_case_levels(config)) == settings_of(config), config


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_helm_and_the_agent_reject_the_same_values_of_every_key(upstream_programs, tmp_path):
    configs = [yaml.safe_load((ROOT / "systemd" / "netqos.yaml").read_text(encoding="utf-8")) or {}]
    values = [*VALUES, *documented_spellings("bandwidth"), *SIBLINGS.values(), [SIBLINGS["parts"]]]
    for place in (*PLACES, *listed(RELATED_PLACES)):
        candidates = [fill(place, value) for value in values]
        assert any(map(is_accepted, candidates)), f"add a valid value to VALUES, or to SIBLINGS: {place}"
        configs += [*candidates, with_upper_case_levels(fill(place, "10M"))]
    configs.remove({"backends": []})  # `parse_documents` does not know the installed backends
    valid = expect_same_verdicts(configs, parse_documents, upstream_programs, tmp_path)

    # The agent reads what the chart's `toYaml` writes, in which quotes and numbers may have changed.
    (tmp_path / "values.yaml").write_text(json.dumps({"configs": valid}))
    (tmp_path / "templates").mkdir()
    template = "texts:\n{{- range .Values.configs }}\n- {{ toYaml . | quote }}\n{{- end }}"
    (tmp_path / "templates/all.yaml").write_text(template)
    rendered = subprocess.check_output([upstream_programs["helm4"], "template", tmp_path], text=True)
    for config, text in zip(valid, yaml.load(rendered, yaml.CSafeLoader)["texts"], strict=True):
        assert settings_in(text) == settings_of(config), text


@pytest.mark.extended
def test_helm_and_the_backends_reject_the_same_options(upstream_programs, tmp_path):
    configs = [{"backendOptions": fill(*pair)} for pair in product(listed(OPTION_PLACES), OPTION_VALUES)]
    expect_same_verdicts(configs, parse_and_validate, upstream_programs, tmp_path)


def expect_same_verdicts(configs, parse, upstream_programs, tmp_path):
    """Compare the chart's schema with `parse`, and return the valid configurations."""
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
        differences = [
            f"only {'Helm' if index in rejected else 'the agent'} rejects {json.dumps(configs[index])}"
            for index in sorted(rejected ^ invalid)
        ]
        assert not differences, "\n".join(differences)
        assert "pattern '" not in errors
    return [config for index, config in enumerate(configs) if index not in invalid]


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
        ({"node": {"bandwidth": "10g"}}, "node/bandwidth': value must be 'bits per second"),
        ({"node": {"bandwidth": {"tx": 1000}}}, "bandwidth/tx': value must be '10M or more"),
        (
            levels(l1={"txMin": "10m"}),
            "l1/txMin': value must be 'a percentage from 0% to 100%; bits per second",
        ),
        (levels(l0={"txMin": "50%"}), "l0: txMin is 50%, but l1 and l2 leave 40%"),
        (ebpf(horizon="5s"), "ebpf/horizon': value must be '1ms to 500ms"),
        (ebpf(pinpath="/x"), "backendOptions/ebpf': additional properties 'pinpath'"),
        (ebpf(pinPath="/run/bpffs/a.b"), "ebpf/pinPath': value must be 'a folder without dots"),
        ({"backends": []}, "/config/backends': minItems"),
        ({"loop": {"interval": "10ms"}}, "contendedInterval (20ms) is over interval (10ms)"),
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
        {"node": {"bandwidth": "10G", "uplinks": [{"name": "eth0", "bandwidth": 10**9}]}},
        {"node": {"pools": [{"nodeSelector": {}, "bandwidth": "10G"}]}},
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


RELATIONS = {
    "{loop: {interval: X}}": "19.9ms 20ms 0.02s 1s500ms",
    "{loop: {contendedInterval: X}}": "50ms 50.1ms 0s51ms 0.001m",
    "{loop: {enter: X}}": "89.9% 90%",
    "{loop: {enterBacklogged: X}}": "85% 85.1% 95% 95.1%",
    "{loop: {leave: X, enter: null}}": "89.9% 90%",
    "{policy: {levels: {l1: {txMin: X, txMax: 1G}}}}": "1Gbps 1001mbit 1001Mb/s 953Mi 1Gi 1gibit +1e9 2e9 2000000000m",
    "{policy: {levels: {l1: {txMin: 1G, txMax: X}}}}": "999Mbps 1000000Kbps 999999999bps 1P",
    "{backends: [], policy: {resourceQOSStrategy: {policies: {netQOSPolicy: X}}}}": "tc",
}


@pytest.mark.parametrize("place", RELATIONS)
def test_helm_and_the_agent_agree_on_related_values(place, renderer):
    for value in RELATIONS[place].split():
        config = fill(yaml.safe_load(place), value)
        with nullcontext() if is_accepted(config, parse_and_validate) else pytest.raises(RenderFailed):
            helm(renderer, "qos", {"config": config})
