"""kubectl netqos status: which agents it asks, and how it sums up their answers."""

import time
from dataclasses import asdict, fields, replace

import pytest

from netqos.cli.client import NotFound, Unreachable
from netqos.cli.kubectl.access.client import Kubectl, name_of
from netqos.cli.kubectl.access.daemon_set import DaemonSet
from netqos.cli.kubectl.access.kubeconfig import Context
from netqos.cli.kubectl.commands import status
from netqos.cli.kubectl.main import main
from netqos.status.schema import DirectionWire, FullLinkWire
from testbed.cluster.leases import lease


def finding(code, severity="warning"):
    return {
        "code": code,
        "severity": severity,
        "subject": "eth0",
        "message": f"about {code}",
        "hint": "fix it",
    }


def observing(full_s=0, **link):
    known_s = None if full_s is None else 10
    measured = FullLinkWire(full_s=full_s, shares={"L2": 1}, total_known_s=link.get("total_known_s", known_s))
    observation = {
        "observed_s": 10,
        "backends": ["tc"],
        "links": {key: asdict(measured) for key in ("tx", "rx")},
        "above_limit": [],
        "above_shared_limit": [],
        "unmeasured_pods": 1,
        "host_network_pods": 1,
        "scope": "rates come from devices",
    }
    return {"mode": "observe", "observation": observation}


@pytest.fixture
def cluster(monkeypatch):
    """Provide the nodes by name, each with its agent's answers. Every Lease has the warning `slow`."""
    nodes = {}

    def agents(_):
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        spec = {"containers": [{"image": "registry.example:5000/netqos:0.2.0"}]}
        return {node: {"metadata": {"name": node}, "spec": spec, "status": ready} for node in nodes}

    def get(_, path):
        raise NotFound(path)

    def ask(_, agent, command):
        given = nodes[name_of(agent)]
        if given is None:
            raise Unreachable("timeout")
        direction = dict.fromkeys(field.name for field in fields(DirectionWire))
        direction |= {"total_bps": 1, "levels": {}, "contention": False}
        base = {"ready": True, "enabled": True, "findings": [], "backends": {}, "pod_findings": []}
        base |= {"mode": "enforce", "observation": None, "evidence": {}}
        return {**base, "directions": {"tx": direction, "rx": direction}, **given, "command": command}

    monkeypatch.setattr(Kubectl, "context", lambda _: Context())
    monkeypatch.setattr(Kubectl, "items", lambda *_, **__: [lease(node, time.time()) for node in nodes])
    for function in (agents, get, ask):
        monkeypatch.setattr(Kubectl, function.__name__, function)
    return nodes


def test_findings_are_listed_by_code_with_their_nodes(cluster, capsys):
    cluster["a"] = {"findings": [finding("slow"), finding("slow")], "enabled": False}
    cluster["b"] = {"findings": [finding("slow")], "pod_findings": [finding("invalid", "error")]}
    cluster["c"] = None
    assert main(["status", "--ask-all"]) == 0
    out = " ".join(capsys.readouterr().out.split())
    assert out.startswith("health errors on 1 node (b); 3 warnings on 3 nodes (a, b, c) NODE")
    assert out.partition("W warnings ")[2] == (
        "agents 0.2.0 (3 pods) QoS off 1 node (a) "
        "error invalid on 1 node (b) eth0: about invalid -> fix it "
        "warning slow on 3 nodes (a, b, c) eth0: about slow -> fix it "
        "no details from 1 node (c): timeout"
    )


def test_a_large_cluster_is_counted_from_its_leases_and_one_agent_gives_the_text(cluster):
    cluster.update({f"n{number}": None for number in range(40)}, n0={"findings": [finding("slow")]})
    answer = status.collect(Kubectl(flags=(), agent_namespace="", timeout_s=60))
    [slow] = answer["findings"]
    assert (len(slow["nodes"]), slow["message"], answer["details_missing"]) == (40, "about slow", {})


def test_wait_outlasts_a_missing_agent_and_an_error_but_not_a_warning(cluster, monkeypatch, capsys):
    steps = [{"findings": [finding("slow")]}, {"findings": [finding("broken", "error")]}, {"ready": False}]
    monkeypatch.setattr(time, "sleep", lambda _: cluster.update(a=steps.pop()))
    assert (main(["status", "--wait"]), steps) == (0, [])
    assert capsys.readouterr().err.count("waiting: ") == 3


def test_observing_nodes_are_healthy_and_the_most_affected_are_described(cluster, monkeypatch, capsys):
    monkeypatch.setattr(Kubectl, "items", lambda *_, **__: [])
    for full_s, node in enumerate("abcd"):
        cluster[node] = observing(full_s)
    cluster["e"] = {}
    assert main(["status", "--wait"]) == 0
    lines = [line.split() for line in capsys.readouterr().out.splitlines() if line]
    assert [words[-1] for words in lines[2:7]] == ["observing"] * 4 + ["ok"]
    assert [words[5] for words in lines if words[:2] == ["what", "enforcing"]] == ["d,", "c,", "b,"]


def test_a_link_is_full_for_a_share_of_the_time_with_a_total(cluster, capsys):
    cluster["a"] = observing(2, total_known_s=2)
    main(["status", "a"])
    assert "(100% of the time" in capsys.readouterr().out


def test_observing_nodes_without_a_total_share_one_line(cluster, monkeypatch, capsys):
    monkeypatch.setattr(Kubectl, "items", lambda *_, **__: [])
    unknown = finding("total-unknown", "info") | {"hint": "run kubectl netqos measure"}
    for node in "abc":
        cluster[node] = observing(None) | {"findings": [unknown]}
    assert main(["status", "--wait"]) == 0
    out = " ".join(capsys.readouterr().out.split())
    assert out.startswith(
        "no total 3 nodes (a, b, c): services get no priority until you set one; run `kubectl netqos measure NODE` "
        "health ok NODE"
    )
    assert (out.count("kubectl netqos measure"), out.count("total"), "would change" in out) == (1, 1, False)
    cluster["b"]["observation"]["backends"] = []
    main(["status"])
    assert "would change on b," in capsys.readouterr().out
    main(["status", "-o", "wide"])
    assert "total-unknown on 3 nodes" in capsys.readouterr().out


def test_bypassed_pods_are_counted_but_fail_no_wait(cluster, capsys):
    cluster.update(a={"evidence": {"bypassed": 3}}, b={"evidence": {"bypassed": 1}}, c={})
    assert main(["status", "--wait", "--ask-all"]) == 0
    assert "health 4 pods bypassed on 2 nodes (a, b)" in " ".join(capsys.readouterr().out.split())


def test_notes_count_the_listed_findings_and_json_those_of_the_agent(cluster, capsys):
    cluster["a"] = {"findings": [finding("slow"), finding("slow")]}
    cluster["b"] = {"pod_findings": [finding("invalid")]}
    main(["status", "--ask-all", "--no-headers"])
    assert [line.split()[-1] for line in capsys.readouterr().out.splitlines()] == ["1W", "1W"]
    answer = status.collect(Kubectl(flags=(), agent_namespace="", timeout_s=60), asks_all=True)
    assert ([row["findings"]["warning"] for row in answer["nodes"]], answer["healthy"]) == ([2, 0], True)


def test_the_warnings_of_a_lease_without_codes_are_counted(cluster, monkeypatch, capsys):
    cluster["a"] = None
    decode = status.decode_load
    monkeypatch.setattr(status, "decode_load", lambda text: replace(decode(text), codes={}))
    main(["status"])
    assert " ".join(capsys.readouterr().out.split()).startswith("health 1 warning on 1 node (a) NODE")


def test_a_crowded_level_is_shown_with_its_hint_and_is_no_warning(cluster, capsys):
    cluster["a"] = {"findings": [finding("level-crowded", "info"), finding("uplink-is-bond", "info")]}
    assert main(["status", "--wait"]) == 0
    out = " ".join(capsys.readouterr().out.split())
    assert out.startswith("health ok; 1 suggestion below NODE")
    assert ("about level-crowded -> fix it" in out, "uplink-is-bond" in out) == (True, False)


@pytest.mark.parametrize("words", [["a"], ["-o", "wide"]])
def test_background_is_shown_only_on_request(cluster, monkeypatch, capsys, words):
    monkeypatch.setattr(Kubectl, "items", lambda *_, **__: [])
    notes = [finding(code, "info") for code in ("uplink-speed-unknown", "nodeslo-kind-missing")]
    cluster.update({node: observing() | {"findings": notes} for node in "abc"})
    background = ["uplink-speed-unknown", "rates come from", "not installed", "no pod"]
    main(["status"])
    out = capsys.readouterr().out
    assert len(out.splitlines()) <= 20, out
    assert [text for text in [*background, "without a device"] if text in out] == []
    assert ("would change on a, b, c," in out, "2 info findings" in out) == (True, True)
    main(["status", *words])
    out = capsys.readouterr().out
    assert [text for text in background if text not in out] == []


@pytest.mark.parametrize("annotations", [{"meta.helm.sh/release-name": "qos"}, {}])
def test_a_hint_that_names_pod_namespaces_gets_the_command_for_a_helm_release(
    cluster, monkeypatch, capsys, annotations
):
    document = {"metadata": {"namespace": "net", "annotations": annotations}}
    monkeypatch.setattr(Kubectl, "daemon_set", lambda *_: DaemonSet(document=document))
    cluster["a"] = {
        "findings": [finding("slow") | {"hint": "set backendOptions.ebpf.podNamespaces to the folder"}]
    }
    main(["status", "--context=prod"])
    command = "helm --kube-context=prod upgrade qos CHART -n net --version VERSION --reuse-values"
    command += " --set config.backendOptions.ebpf.podNamespaces=/run/netns"
    assert (command in capsys.readouterr().out) == bool(annotations)
