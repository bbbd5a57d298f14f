"""Events and the Node's status annotation: retries, backoff and rate limits."""

from __future__ import annotations

import pytest

from netqos.kube.events import BURST, EVERY_S
from netqos.telemetry.kube_reporter import DUPLICATE_PAUSE_S
from tests.unit.status.podviews import rejected, view
from tests.unit.telemetry.fake_server import Server, failed

EVENTS = "/apis/events.k8s.io/v1/namespaces/shop/events"


@pytest.fixture
def server() -> Server:
    return Server()


def test_one_event_for_each_rejection_of_a_pod(server: Server) -> None:
    server.reporter.set_pods((view(rejected("a"), rejected("b")), view(rejected("a"), uid="u-2", name="db")))
    assert server.run() is None
    server.reporter.set_pods((view(rejected("a")),))
    assert server.run() is None
    assert [(method, path) for method, path, _ in server.accepted] == [("POST", EVENTS)] * 3
    assert sorted((body["regarding"]["uid"], body["note"]) for _, _, body in server.accepted) == [
        ("u-1", "a (write 10M)"),
        ("u-1", "b (write 10M)"),
        ("u-2", "a (write 10M)"),
    ]


@pytest.mark.parametrize("code", [0, 403, 404, 429, 500, 503])
def test_a_failed_event_is_retried_until_accepted(server: Server, code: int) -> None:
    server.problem = failed(code)
    server.reporter.set_pods(tuple(view(rejected(), uid=f"u-{number}") for number in range(45)))
    assert server.run(40.0) is not None
    assert 2 < server.attempts < 45
    assert server.codes() == (["events-not-sent"] if code in {403, 404} else [])
    server.problem = None
    server.run(600.0)
    assert len({body["regarding"]["uid"] for _, _, body in server.accepted}) == len(server.accepted) == 45
    assert server.codes() == []


def test_the_servers_retry_after_is_respected(server: Server) -> None:
    server.problem = failed(429, 30.0)
    server.reporter.set_pods((view(rejected()),))
    assert server.run() == 30.0


def test_an_invalid_event_is_logged_and_not_retried(server: Server) -> None:
    server.problem = failed(422)
    server.reporter.set_pods((view(rejected()),))
    assert (server.run(), server.attempts, server.logged) == (None, 1, ["not_told"])


def test_an_unexpected_exception_is_logged_and_not_retried(server: Server) -> None:
    server.problem = RuntimeError("no")
    server.reporter.set_pods((view(rejected()),))
    assert (server.run(), server.attempts, server.logged) == (None, 1, ["not_told"])


def test_duplicate_events_do_not_use_the_rate_limit(server: Server) -> None:
    duplicates = tuple(view(rejected(), uid=f"u-{number}") for number in range(200))
    server.problem = failed(409)
    server.reporter.set_pods(duplicates)
    assert server.run(200 * DUPLICATE_PAUSE_S + 1) is None
    assert server.attempts == 200
    server.problem = None
    server.reporter.set_pods(
        (*duplicates, *(view(rejected(), uid=f"new-{number}") for number in range(BURST)))
    )
    assert server.run() is None
    assert len(server.accepted) == BURST


def test_a_constantly_changing_pod_does_not_starve_others(server: Server) -> None:
    victim = view(rejected(), uid="victim", namespace="calm")
    for number in range(260):
        server.reporter.set_pods((view(rejected(str(number))),))
        server.run()
    server.reporter.set_pods((view(rejected("last")), victim))
    server.run(EVERY_S)
    assert server.accepted[-1][2]["regarding"]["uid"] == "victim"


def test_the_status_annotation_is_written_when_it_differs(server: Server) -> None:
    server.reporter.annotate("{}")
    server.reporter.annotate('{"a":1}')
    assert server.run() is None
    server.reporter.annotate('{"a":1}')
    assert server.run() is None
    body = {"metadata": {"annotations": {"netqos.koordinator.sh/status": '{"a":1}'}}}
    assert server.accepted == [("PATCH", "/api/v1/nodes/n1", body)]


@pytest.mark.parametrize(("code", "codes"), [(0, []), (403, ["status-not-published"]), (500, [])])
def test_the_status_annotation_is_retried_until_accepted(server: Server, code: int, codes: list[str]) -> None:
    server.problem = failed(code)
    server.reporter.annotate("{}")
    server.run(100.0)
    assert 4 < server.attempts < 12
    assert server.codes() == codes
    server.problem = None
    server.run(300.0)
    assert (len(server.accepted), server.codes()) == (1, [])


def test_a_denied_annotation_does_not_delay_events(server: Server) -> None:
    def post(method: str, path: str, body: object, _content_type: str) -> None:
        if method == "PATCH":
            raise failed(403)
        server.accepted.append((method, path, body))

    server.reporter._post = post
    server.reporter.annotate("{}")
    server.reporter.set_pods((view(rejected()),))
    server.run()
    assert [method for method, _, _ in server.accepted] == ["POST"]
