"""kubectl netqos top with a sample agent, in which one pod is throttled."""

import contextlib
import io
import json

import pytest

from netqos.cli import ctl, interrupts
from netqos.cli.commands import top as node_top
from netqos.cli.kubectl.access.client import Kubectl
from netqos.cli.kubectl.main import main
from netqos.engine.usage.history import History, step
from netqos.engine.usage.record import Cause, Interval, Use
from netqos.model.levels import Level, PerDirection
from tests.unit.cli.daemon import running
from tests.unit.status.sample import CRUNCH, PODS, WEB, SampleAgent, view


def usage():
    """batch/crunch was at its limit for 15 s of the last minute, and the web pod has waited for its level since."""
    limited = {CRUNCH: Use(Level.L2, 1, cause=Cause.LIMIT, held=1, is_at_limit=True)}
    waiting = {WEB: Use(Level.L1, 1, cause=Cause.LEVEL, held=1)}
    history = History()
    for start_s, end_s, uses in ((0, 15, limited), (15, 60, waiting)):
        history = step(
            history, Interval(start_s=start_s, end_s=end_s, uses=PerDirection(tx={}, rx=uses)), {CRUNCH, WEB}
        )
    return history


@pytest.fixture
def top(monkeypatch, capsys):
    listed = [
        {
            "metadata": {"uid": pod.uid, "namespace": pod.namespace, "name": pod.name},
            "spec": {"nodeName": "a"},
        }
        for pod in PODS
    ]
    with running(SampleAgent(view(usage=usage()))) as socket:

        def in_agent(_kubectl, _agent, _program, *words):
            faster = ["--interval=0.05"] if "top" in words else []
            with contextlib.redirect_stdout(io.StringIO()) as out:
                assert ctl.main(["--socket", str(socket), *words, *faster]) == 0
            return out.getvalue()

        monkeypatch.setattr(Kubectl, "items", lambda *_, **__: listed)
        monkeypatch.setattr(Kubectl, "daemon_set", lambda *_: None)
        monkeypatch.setattr(Kubectl, "in_agent", in_agent)
        monkeypatch.setattr(interrupts, "exit_on_interrupt", lambda _: None)  # netqosctl runs in a thread
        yield lambda *flags: (main(["top", "-A", *flags]), *capsys.readouterr())


def test_throttled_lists_only_that_pod_with_its_share(top):
    (row,) = top("--throttled", "--no-headers")[1].splitlines()
    assert (row.split()[0], row.split()[-3:]) == ("batch/crunch", ["25%", "in", "0"])


def test_a_pod_that_waits_for_its_level_has_that_cause_and_is_counted(top):
    assert "100% in, level" in top()[1]
    assert "1 pod waits for its level" in top("--throttled")[2]


def test_sort_by_dropped(top):
    first = json.loads(top("--sort-by=dropped", "-o", "json")[1])["pods"][0]
    assert (first["name"], first["egress"]["dropped_packets"] + first["ingress"]["dropped_packets"]) == (
        "web",
        15,
    )


def test_a_cluster_without_agents_is_not_taken_for_one_without_throttled_pods(top, monkeypatch):
    monkeypatch.setattr(Kubectl, "items", lambda *_, **__: [])
    code, _, err = top("--throttled")
    assert (code, "no agent runs" in err) == (3, True)
    code, _, err = top("--throttled", "--node=typo")
    assert (code, "no node is named typo" in err) == (4, True)


def test_sort_by_packets_shows_packets_per_second(top, monkeypatch):
    sender = PODS[-1]
    monkeypatch.setattr(
        node_top, "packet_rates", lambda _, pod, __: {"tx": 29_000 * (pod["uid"] == sender.uid), "rx": 5}
    )
    head, first, *_ = top("--sort-by=packets")[1].splitlines()
    assert "PACKETS/S OUT" in head
    assert first.split()[0].endswith(sender.name)
    assert first.split()[2:6] == ["29k", "-", "5", "-"]
