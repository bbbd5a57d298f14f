"""Overrides leave a trail in the log, in the history and as Events on a real API server."""

import json

import pytest

from netqos.cli.ctl import main
from testbed.waiting import wait_until
from tests.kube.kubenode import EVENTS

pytestmark = pytest.mark.kernel("htb", "nft")


def test_setting_replacing_ending_and_expiry_are_recorded(node, kube, capsys):
    pod = f"{kube.namespace}/web"
    kube.create_pod("web", ips=[node.rig.pod("web").address])
    node.daemon.start()
    wait_until(node.pods)

    def ctl(*words, code=0):
        assert main(["--socket", str(node.daemon.paths.socket), *words]) == code
        return capsys.readouterr().out

    def events():
        stored_events = kube.api.get(f"{EVENTS}/{kube.namespace}/events")["items"]
        return sorted(stored_events, key=lambda event: event["eventTime"])

    ctl("limit", pod, "--egress", "10M", "--user", "a\nb", code=5)
    ctl("limit", pod, "--egress", "10M", "--user", "alice", "--reason", "noisy")
    assert "dropped from the earlier override: egress 10M" in ctl(
        "limit", pod, "--ingress", "5M", "--user", "bob", "--reason", "swap"
    )
    ctl("limits", "--delete", pod, "--user", "carol&x=1", "--reason", "fixed")
    ctl("limit", pod, "--level", "l1", "--for", "1s", "--user", "dave", "--reason", "brief")
    wait_until(lambda: len(events()) == 5)

    expected = [
        ("set", "alice", "noisy"),
        ("set", "bob", "swap"),
        ("ended", "carol&x=1", "fixed"),
        ("set", "dave", "brief"),
        ("expired", "dave", "brief"),
    ]
    history = json.loads(ctl("history", "--json"))["overrides"]
    assert [(entry["action"], entry["self_reported_user"], entry["reason"]) for entry in history] == expected
    assert ctl("history").count(f"{pod}  override") == 5
    for event, (action, user, reason) in zip(events(), expected, strict=True):
        assert (event["reason"], event["regarding"]["name"]) == (f"Override{action.title()}", "web")
        assert f"{user} (self-reported, uid 0), reason: {reason}" in event["note"]

    def logged():
        lines = map(json.loads, node.daemon.log_end(1000).splitlines())
        return [
            (record["event"], record["pod"], record["self_reported_user"], record["reason"])
            for record in lines
            if "author_uid" in record
        ]

    wait_until(lambda: logged() == [(f"override-{action}", pod, *rest) for action, *rest in expected])
