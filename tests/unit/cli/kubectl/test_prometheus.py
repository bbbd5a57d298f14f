"""The errors for a Prometheus that does not answer, or not completely."""

import socket
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from netqos.cli.client import Problem, Unreachable
from netqos.cli.kubectl.commands.recommend.prometheus import Prometheus


@pytest.mark.parametrize(
    "problem",
    [
        Unreachable("no response within 135s from the cluster"),
        Problem("Error from server (ServiceUnavailable): dial tcp 10.0.1.7:9090: i/o timeout"),
    ],
)
def test_a_timeout_names_port_forward(problem):
    def raw(*_arguments, **_options):
        raise problem

    with pytest.raises(type(problem)) as raised:
        Prometheus(SimpleNamespace(raw=raw), "monitoring/metrics:web").query("up")
    assert "kubectl -n monitoring port-forward service/metrics 9090:web" in raised.value.hint


@pytest.mark.parametrize(("status", "words"), [(200, "cannot reach"), (503, "responded with 503")])
def test_a_reply_that_is_cut_short_is_reported(status, words, monkeypatch):
    def reply():
        with server.accept()[0] as client:
            client.recv(1 << 16)
            client.sendall(b"HTTP/1.1 %d X\r\nTransfer-Encoding: chunked\r\n\r\n20\r\nhalf" % status)

    monkeypatch.setenv("no_proxy", "*")
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        server.settimeout(60)
        pool.submit(reply)
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        with pytest.raises(Problem, match=words):
            Prometheus(SimpleNamespace(timeout_s=60), url).query("up")
