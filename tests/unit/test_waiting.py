"""The waits of the tests with real daemons."""

import socket
from unittest import mock

import pytest

from netqos.rig.daemon import NotReachable, StatusClient
from testbed.waiting import eventually, wait_until_applied


@pytest.fixture(autouse=True)
def _skip_pauses(monkeypatch):
    monkeypatch.setattr("testbed.waiting.time.sleep", lambda seconds: None)


@pytest.fixture
def unanswered_client(tmp_path_factory):
    """A client of a socket that accepts nothing, so that its backlog is full after the first request."""
    path = tmp_path_factory.mktemp("busy") / "socket"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen(0)
        yield StatusClient(path, timeout_s=0.001)


def test_a_wait_goes_on_through_a_timeout_and_a_full_backlog(unanswered_client):
    clients = iter([unanswered_client, unanswered_client, mock.Mock()])
    assert eventually(lambda: next(clients).get("/v1/status"))


def test_no_response_until_the_deadline_is_an_error_and_not_a_false_check(unanswered_client):
    with pytest.raises(NotReachable):
        eventually(lambda: unanswered_client.get("/v1/status"), 0)


def test_a_wait_ends_at_once_if_the_daemon_is_gone(tmp_path):
    clients = iter([StatusClient(tmp_path / "absent"), mock.Mock()])
    with pytest.raises(NotReachable):
        eventually(lambda: next(clients).get("/v1/status"))


def status(passes, state, *, mode="enforce", ready=True):
    return {"passes": passes, "ready": ready, "mode": mode, "backends": {"ebpf": {"state": state}}}


_APPLIED_AT_LAST = {
    "a pass is running": [status(4, "ok"), status(5, "ok"), status(6, "ok")],
    "ebpf is loading": [status(4, "off"), status(6, "off"), status(7, "ok")],
    "a pass failed": [status(1, "failing"), status(3, "failing"), status(4, "ok")],
    "a source is missing": [status(1, "ok", ready=False), status(3, "ok", ready=False), status(4, "ok")],
    "observing": [status(4, "ok"), status(6, "ok", mode="observe"), status(7, "off", mode="observe")],
}


@pytest.mark.parametrize("statuses", _APPLIED_AT_LAST.values(), ids=list(_APPLIED_AT_LAST))
def test_inputs_are_applied_once_a_whole_pass_has_succeeded(statuses):
    daemon = mock.Mock()
    daemon.client.get.side_effect = statuses
    wait_until_applied(daemon)
    assert daemon.client.get.call_count == len(statuses)
