"""The plugin's tables and errors, as scripts and people read them."""

import argparse
import io
import subprocess

import pytest

from netqos.cli.client import Unreachable
from netqos.cli.kubectl.access import process
from netqos.cli.kubectl.access.client import Kubectl
from netqos.cli.kubectl.access.kubeconfig import Context
from netqos.cli.kubectl.session import WIDTH, Session
from netqos.cli.output.format import milliseconds
from netqos.cli.output.screen import Screen
from netqos.cli.output.top import POD_RATES


def test_a_pipe_gets_whole_names():
    out, name = io.StringIO(), "shop/" + "checkout-" * 12
    screen = Screen(out=out, stderr=out, columns=WIDTH)
    session = Session(arguments=argparse.Namespace(no_headers=False), kubectl=None, screen=screen)
    session.table(POD_RATES, [[name, *["-"] * (len(POD_RATES) - 1)]])
    assert name in out.getvalue()


def test_a_slow_exec_is_not_blamed_on_the_cluster(monkeypatch):
    def run(command, *, timeout_s, **_):
        raise subprocess.TimeoutExpired(command, timeout_s)

    monkeypatch.setattr(process, "run", run)
    monkeypatch.setattr(Kubectl, "context", lambda _: Context())
    with pytest.raises(Unreachable, match=r"exec .* 3s; --request-timeout"):
        Kubectl(flags=(), agent_namespace="a", timeout_s=3).ask({"status": {"phase": "Running"}}, "status")


@pytest.mark.parametrize(
    ("seconds", "text"), [(1.06, "1.06 s"), (0.9996, "1.00 s"), (0.0004, "0.4 ms"), (1e-9, "0 ms")]
)
def test_a_duration_has_no_exponent(seconds, text):
    assert milliseconds(seconds) == text
