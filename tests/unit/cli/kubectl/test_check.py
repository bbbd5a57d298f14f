"""The verdicts of kubectl netqos check, and the bounds on its traffic."""

import inspect
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from netqos.cli.kubectl.commands.check import probe
from netqos.cli.kubectl.commands.check.verdicts import judge
from netqos.cli.kubectl.commands.measure import traffic, uplinks


@pytest.mark.parametrize(
    ("rate", "unlimited", "verdict"),
    [
        (96, 400, "holds"),
        (400, 400, "exceeded"),
        (0, 400, "too low"),
        (96, 100, "inconclusive"),
        (140, 140, "exceeded"),
    ],
)
def test_a_limit_holds_only_if_the_pod_could_have_exceeded_it(rate, unlimited, verdict):
    assert judge(rate_bps=rate, limit_bps=100, unlimited_bps=unlimited) == verdict


@pytest.mark.parametrize("program", [probe, traffic, uplinks])
def test_a_pods_program_stands_alone_and_has_no_variable_for_the_kubelet_to_expand(program):
    source = inspect.getsource(program)
    assert ("$" in source, "netqos." in source) == (False, False)


def test_the_sender_stays_under_50_mbit_and_ends_by_itself(monkeypatch):
    monkeypatch.setattr(probe, "WARM_UP_S", 0)
    monkeypatch.setattr(probe, "MEASURE_S", -1)  # the sender then ends after one second
    client, server = socket.socketpair()
    with client, server, client.makefile("rb") as stream, ThreadPoolExecutor(1) as pool:
        received = pool.submit(stream.read)
        probe._send(server)
        server.close()
        assert 0 < 8 * len(received.result()) < 45_000_000


def test_nothing_is_sent_to_another_kind_of_server(monkeypatch):
    client, server = socket.socketpair()
    monkeypatch.setattr(socket, "create_connection", lambda *_: server)
    with client:
        client.sendall(b"220 ready\n")
        with pytest.raises(ConnectionError, match="not a receiver"):
            probe.measure("", 0, "egress")
        assert client.recv(1) == b""
