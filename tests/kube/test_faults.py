"""During API server faults the sources keep their last state, report the fault, and catch up afterwards."""

from __future__ import annotations

import gc
import json
import os
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import psutil
import pytest

from netqos.kube.reflector import Reflector, ReflectorTiming
from netqos.model.inputs import Freshness
from netqos.runtime.startup.supervisor import YOUNG_OBJECTS
from testbed.apiserver.kube import NODES, Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.apiserver.server import ApiServer
from testbed.faults.proxy import FaultProxy
from testbed.faults.replies import (
    Body,
    CutBody,
    HalfBody,
    HangUp,
    NoAnswer,
    Reply,
    Request,
    Silence,
    gone,
    status,
)
from testbed.waiting import eventually
from tests.apiserver.fixtures import MakeProxy
from tests.kube.conftest import Follow
from tests.kube.followed import Followed
from tests.kube.kubenode import RULES
from tests.kube.missed_changes import EGRESS, change, has_caught_up

PODS = "/api/v1/pods"

FollowApart = Callable[[], tuple[Followed, FaultProxy]]


@pytest.fixture
def proxy(make_proxy: MakeProxy, apiserver: ApiServer) -> FaultProxy:
    return make_proxy(apiserver)


@pytest.fixture
def node_name(kube: Kube) -> str:
    """A Node with the pod `web` and a NodeSLO."""
    kube.create_pod("web", ips=["10.88.0.1"], annotations={EGRESS: "10M"})
    kube.create_slo({"networkQOSStrategy": {"enable": True}})
    return kube.node


@pytest.fixture
def followed(follow: Follow, apiserver: ApiServer, node_name: str, proxy: FaultProxy) -> Followed:
    return follow(apiserver, node_name, proxy=proxy).ready()


@pytest.fixture
def follow_apart(follow: Follow, apiserver: ApiServer, node_name: str, make_proxy: MakeProxy) -> FollowApart:
    """Provide a function that adds sources with a proxy of their own, so that several faults share one wait."""

    def start() -> tuple[Followed, FaultProxy]:
        proxy = make_proxy(apiserver)
        return follow(apiserver, node_name, proxy=proxy).ready(), proxy

    return start


def is_unchanged(followed: Followed) -> bool:
    web = followed.pods.get("web")
    return web is not None and web.annotations == {EGRESS: "10M"} and followed.slo is not None


@pytest.mark.parametrize("how", ["refuse", "reset"])
def test_sources_catch_up_after_an_outage_without_a_relist(
    followed: Followed, kube: Kube, proxy: FaultProxy, how: str
) -> None:
    if how == "refuse":
        proxy.refuse()
    proxy.reset()
    if how == "refuse":
        followed.until(lambda: set(followed.freshness().values()) == {"stale"})
        change(kube)
        threading.Event().wait(3)
        assert is_unchanged(followed)
        assert {finding.code for finding in followed.findings} == {"source-away"}
        proxy.restore()
    else:
        change(kube)
    followed.until(lambda: has_caught_up(followed))
    followed.ready()
    assert followed.findings == ()
    assert len(pod_lists(proxy)) == 1


def test_repeated_resets_cause_no_relist(
    followed: Followed, kube: Kube, proxy: FaultProxy, monkeypatch
) -> None:
    """A reset at any point, even between two chunks of a watch, counts as a lost connection and is retried."""
    details, failed = [], Reflector.failed

    def record(reflector, failure, now_s):  # a source is stale for too short a time to poll its text
        details.append(failure.detail)
        return failed(reflector, failure, now_s)

    monkeypatch.setattr(Reflector, "failed", record)

    def is_watching(requests: int) -> bool:
        return any(request.path == PODS and request.is_watch for request in proxy.requests[requests:])

    followed.until(partial(is_watching, 0))
    for _ in range(14):
        requests = len(proxy.requests)
        proxy.reset()
        followed.until(partial(is_watching, requests))
        threading.Event().wait(0.25)
    change(kube)
    followed.until(lambda: has_caught_up(followed))
    followed.ready()
    assert details
    assert not any("invalid literal" in detail for detail in details), details
    assert len(pod_lists(proxy)) == 1


def pod_lists(proxy: FaultProxy) -> list[Request]:
    """Return the pod list requests, excluding those that only fetch the resource version."""
    requested = (request for request in proxy.requests if request.path == PODS and not request.is_watch)
    return [request for request in requested if request.query.get("limit") != "1"]


NO_LIST = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}

REPLIES: dict[str, Reply] = {
    **{str(code): status(code) for code in (400, 401, 403, 404, 409, 410, 429, 500, 503)},
    "429 with Retry-After": status(429, retry_after_s=1),
    "garbage": Body(content=b"<html>502 Bad Gateway</html>"),
    "garbage with a 502": Body(content=b"\xff\xfe\x00", status=502),
    "nothing": Body(content=b""),
    "null": Body(content=b"null"),
    "no list": Body(content=json.dumps(NO_LIST).encode()),
    "no list, with a version": Body(
        content=json.dumps({**NO_LIST, "metadata": {"resourceVersion": "7"}}).encode()
    ),
    "a list without items": Body(content=b'{"kind": "PodList", "metadata": {"resourceVersion": "7"}}'),
    "a list without version": Body(content=b'{"kind": "PodList", "metadata": {}, "items": []}'),
    "a list of another kind": Body(
        content=b'{"kind": "NodeList", "metadata": {"resourceVersion": "7"}, "items": []}'
    ),
    "a list of no objects": Body(
        content=b'{"kind": "PodList", "metadata": {"resourceVersion": "7"}, "items": ["x", null, {}]}'
    ),
    "hang up": HangUp(),
    "half a JSON": HalfBody(),
    "half an answer": CutBody(),
    "half an answer, ended": CutBody(reset=False),
}
BATCHES = [list(REPLIES)[start : start + 4] for start in range(0, len(REPLIES), 4)]


@pytest.mark.parametrize("names", BATCHES, ids="; ".join)
def test_bad_responses_change_only_the_source_state(
    follow_apart: FollowApart, kube: Kube, names: list[str]
) -> None:
    cases = {name: follow_apart() for name in names}

    def requests() -> dict[str, int]:
        return {
            name: sum(request.path == PODS for request in proxy.requests)
            for name, (_, proxy) in cases.items()
        }

    for name, (followed, proxy) in cases.items():
        if isinstance(REPLIES[name], HalfBody | CutBody):  # a watch has no end, and so no half: force a list
            proxy.answer(gone(), path=PODS, watch=True)
        proxy.answer(REPLIES[name], path=PODS)
        proxy.reset()
        followed.until(lambda followed=followed: followed.freshness()["pods"] == "stale")
    change(kube)
    threading.Event().wait(0.5)
    assert [name for name, (followed, _) in cases.items() if not is_unchanged(followed)] == []
    before = requests()
    threading.Event().wait(1)
    assert [name for name, count in requests().items() if count - before[name] >= 30] == []
    for _, proxy in cases.values():
        proxy.clear()
    eventually(lambda: all(has_caught_up(followed) for followed, _ in cases.values()))
    assert [name for name, (followed, _) in cases.items() if not has_caught_up(followed)] == []
    for followed, _ in cases.values():
        followed.ready()


def test_non_list_response_is_not_read_as_an_empty_node(
    followed: Followed, kube: Kube, proxy: FaultProxy
) -> None:
    for path in (PODS, "nodeslos", NODES):
        proxy.answer(REPLIES["no list"], path=path, watch=False)
        proxy.answer(gone(), path=path, watch=True, times=1)
    proxy.reset()
    followed.until(lambda: set(followed.freshness().values()) == {"stale"})
    assert is_unchanged(followed)
    assert {finding.code for finding in followed.findings} == {"source-away"}
    change(kube)
    proxy.clear()
    followed.until(lambda: has_caught_up(followed))


def test_malformed_watch_events(followed: Followed, kube: Kube, proxy: FaultProxy) -> None:
    event = json.dumps({"type": "DELETED", "object": {"metadata": {"uid": followed.pods["web"].uid}}})
    proxy.answer(Body(content=event.encode() + b"\n"), path=PODS, watch=True)
    proxy.reset()
    followed.until(lambda: followed.freshness()["pods"] == "stale")
    assert is_unchanged(followed)
    change(kube)
    proxy.clear()
    followed.until(lambda: has_caught_up(followed))


def test_410_watch_event_causes_a_relist(followed: Followed, kube: Kube, proxy: FaultProxy) -> None:
    proxy.answer(gone(), path=PODS, watch=True, times=2)
    proxy.refuse()
    proxy.reset()
    kube.remove_pod("web")
    kube.create_pod("late", ips=["10.88.0.2"])
    proxy.restore()
    followed.until(lambda: list(followed.pods) == ["late"])


def test_repeated_410_causes_no_request_storm(followed: Followed, proxy: FaultProxy) -> None:
    proxy.answer(gone(), path=PODS, watch=True)
    proxy.reset()
    followed.until(lambda: followed.freshness()["pods"] == "stale")
    threading.Event().wait(1)
    requested = sum(1 for request in proxy.requests if request.path == PODS)
    threading.Event().wait(3)
    assert sum(1 for request in proxy.requests if request.path == PODS) - requested < 12
    assert is_unchanged(followed)


@pytest.mark.serial
def test_a_black_hole_and_stalled_responses_are_detected(follow_apart: FollowApart, kube: Kube) -> None:
    """Each fault lasts until a timeout of 15 to 25 s."""
    stalled = {name: follow_apart() for name in ("silent list", "unanswered list", "unanswered watch")}
    blackholed, hole = follow_apart()
    hole.blackhole()
    for name, (_, proxy) in stalled.items():
        is_watch = name.endswith("watch")
        proxy.answer(
            Silence() if name.startswith("silent") else NoAnswer(), path=PODS, watch=is_watch, times=1
        )
        if not is_watch:
            proxy.answer(gone(), path=PODS, watch=True, times=1)
        proxy.reset()
    change(kube)
    end_s = time.monotonic() + 40
    blackholed.until(lambda: set(blackholed.freshness().values()) == {"stale"}, 40)
    assert is_unchanged(blackholed)
    hole.restore()
    eventually(
        lambda: all(has_caught_up(follower) for follower, _ in stalled.values()), end_s - time.monotonic()
    )
    assert [name for name, (follower, _) in stalled.items() if not has_caught_up(follower)] == []
    blackholed.until(lambda: has_caught_up(blackholed), 40)


def test_new_trusted_certificate_is_accepted(followed: Followed, kube: Kube, proxy: FaultProxy) -> None:
    proxy.change_certificate(trusted=True)
    proxy.reset()
    change(kube)
    followed.until(lambda: has_caught_up(followed))


def test_untrusted_certificate_is_rejected(followed: Followed, kube: Kube, proxy: FaultProxy) -> None:
    proxy.change_certificate(trusted=False)
    proxy.reset()
    followed.until(lambda: set(followed.freshness().values()) == {"stale"})
    change(kube)
    threading.Event().wait(1)
    assert set(followed.freshness().values()) == {"stale"}
    assert is_unchanged(followed)
    proxy.change_certificate(trusted=True, forget=True)
    followed.until(lambda: has_caught_up(followed))


def test_silent_watches_are_detected(
    follow: Follow, apiserver: ApiServer, kube: Kube, proxy: FaultProxy
) -> None:
    """The connections stay open, so only the repeated silence reveals the fault."""
    kube.create_pod("web", ips=["10.88.0.1"], annotations={EGRESS: "10M"})
    proxy.answer(Silence(), path=PODS, watch=True)
    followed = follow(apiserver, kube.node, proxy=proxy, pace=ReflectorTiming(quiet_s=3)).ready()
    for name in ("late", "later"):
        kube.create_pod(name, ips=["10.88.0.2"])
        followed.until(lambda name=name: name in followed.pods)  # type: ignore[misc] # the loop's own
    proxy.clear()
    followed.ready()


def test_failed_first_list_leaves_the_source_incomplete(
    follow: Follow, apiserver: ApiServer, kube: Kube, proxy: FaultProxy
) -> None:
    kube.create_pod("web", ips=["10.88.0.1"])
    proxy.answer(status(403, message="no right"), path=PODS)
    followed = follow(apiserver, kube.node, proxy=proxy)
    followed.until(lambda: followed.freshness() == {"pods": "waiting", "nodeslo": "fresh", "node": "fresh"})
    followed.until(lambda: "403: no right" in followed.states["pods"].detail)
    assert (followed.complete, followed.pods) == (False, {})
    assert [finding.subject for finding in followed.findings] == ["source pods"]
    proxy.clear()
    followed.ready()
    assert list(followed.pods) == ["web"]


def test_list_interrupted_between_pages(
    follow: Follow, apiserver: ApiServer, kube: Kube, proxy: FaultProxy
) -> None:
    kube.create_pods(60, prefix="p")
    proxy.cut(30_000)
    followed = follow(apiserver, kube.node, proxy=proxy)
    threading.Event().wait(1)
    assert followed.pods == {}
    proxy.restore()
    followed.ready()
    assert len(followed.pods) == 60


def test_410_after_compaction(
    bare_apiserver: ApiServer, bare_kube: Kube, follow: Follow, make_proxy: MakeProxy
) -> None:
    server, kube, proxy = bare_apiserver, bare_kube, make_proxy(bare_apiserver)
    kube.create_pod("web", ips=["10.88.0.1"])
    followed = follow(server, kube.node, proxy=proxy).ready()
    proxy.refuse()
    proxy.reset()
    kube.remove_pod("web")
    kube.create_pod("late", ips=["10.88.0.2"])
    kube.create_pod("later", ips=["10.88.0.3"])
    server.compact()
    proxy.restore()
    followed.until(lambda: set(followed.pods) == {"late", "later"})


def token_file(path: Path) -> dict[str, object]:
    return {"tokenFile": str(path)}


def exec_plugin(path: Path) -> dict[str, object]:
    """Return a user whose plugin prints the token in `path`, and fails while that file is empty."""
    version = "client.authentication.k8s.io/v1"
    credential = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "%s"}})
    script = 'token=$(grep . "$0") && printf "$1" "$token"'
    return {"exec": {"apiVersion": version, "command": "sh", "args": ["-c", script, str(path), credential]}}


@pytest.mark.parametrize(
    ("user", "first", "refusal"),
    [(token_file, "expired", "401"), (token_file, "", "anonymous"), (exec_plugin, "", "anonymous")],
)
def test_rotated_token_is_reloaded(apiserver, kube, tmp_path, *, user, first, refusal):
    """The client got an expired token, or none during the rotation. The refusal makes it load the token again."""
    kube.create_pod("web", ips=["10.88.0.1"])
    kube.create_service_account("netqos", rules=RULES)
    token = tmp_path / "token"
    token.write_text(first, encoding="utf-8")
    access = apiserver.access
    kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", access.url, access.ca_file, **user(token))
    with Followed(kubeconfig, kube.node) as followed:
        followed.until(lambda: refusal in followed.states["pods"].detail)
        assert not followed.complete
        token.write_text(kube.request_token("netqos"), encoding="utf-8")
        followed.ready()
        assert list(followed.pods) == ["web"]


def test_missing_or_invalid_credentials_are_reported_with_their_path(
    apiserver: ApiServer, kube: Kube, tmp_path: Path
) -> None:
    access, ca_file = apiserver.access, tmp_path / "ca.crt"
    kubeconfig = write_kubeconfig(tmp_path / "kubeconfig", access.url, ca_file, token=access.token)
    right = kubeconfig.read_bytes()
    with Followed(kubeconfig, kube.node) as followed:
        for path, content in ((ca_file, b"garbage"), (kubeconfig, b"{{{")):
            path.write_bytes(content)
            followed.until(lambda path=path: str(path) in followed.states["pods"].detail)  # type: ignore[misc] # the loop's own
        assert "\n" not in followed.states["pods"].detail
        ca_file.write_bytes(Path(access.ca_file).read_bytes())
        kubeconfig.write_bytes(right)
        followed.ready()


def test_kubeconfig_may_appear_later(apiserver: ApiServer, kube: Kube, tmp_path: Path) -> None:
    kubeconfig = tmp_path / "kubeconfig"
    with Followed(kubeconfig, kube.node) as followed:
        followed.until(lambda: "no usable credentials" in followed.states["pods"].detail)
        access = apiserver.access
        write_kubeconfig(kubeconfig, access.url, access.ca_file, token=access.token)
        followed.ready()


@pytest.fixture
def daemon_gc_threshold() -> Iterator[None]:
    """Collect garbage as often as the daemon. At a test worker's threshold, uncollected cycles look like a leak."""
    thresholds = gc.get_threshold()
    gc.set_threshold(YOUNG_OBJECTS)
    yield
    gc.set_threshold(*thresholds)


@pytest.mark.usefixtures("daemon_gc_threshold")
def test_reconnects_leak_nothing(follow: Follow, apiserver: ApiServer, kube: Kube, proxy: FaultProxy) -> None:
    """Check threads, descriptors and memory while all three watches reconnect repeatedly."""
    pace = ReflectorTiming(first_s=0.001, unreachable_backoff_max_s=0.002)
    followed = follow(apiserver, kube.node, proxy=proxy, pace=pace).ready()
    process = psutil.Process(os.getpid())

    def measure() -> tuple[int, int]:
        return threading.active_count(), process.num_fds()

    def reconnect(times: int) -> None:
        for _ in range(times):
            before = len(proxy.requests)
            proxy.reset()
            followed.until(lambda before=before: len(proxy.requests) >= before + 3)  # type: ignore[misc] # the loop's own

    reconnect(10)
    before, memory = measure(), process.memory_info().rss
    reconnect(150)
    followed.ready()
    threads, descriptors = measure()
    assert threads <= before[0]
    assert descriptors <= before[1] + 8
    assert process.memory_info().rss - memory < 6 << 20


def test_an_idle_node_makes_few_requests_and_follows_bookmarks(
    follow: Follow, apiserver: ApiServer, kube: Kube, proxy: FaultProxy
) -> None:
    """With 3 s watches instead of 10 to 20 minutes, each watch costs one request and no list.

    The next watch starts from a bookmark's version, although no pod of this node changed.
    """
    other = kube.create_node(f"{kube.node}-other")["metadata"]["name"]
    followed = follow(apiserver, kube.node, proxy=proxy, pace=ReflectorTiming(watch_s=3)).ready()
    followed.until(lambda: bool(_versions(proxy)))  # `ready` covers the list; the watch starts later
    kube.annotate_node({"example.org/moves": "the store's version"}, node=other)
    began = len(proxy.requests)
    threading.Event().wait(10)
    requested = proxy.requests[began:]
    assert all(request.is_watch for request in requested)
    assert 3 <= len(requested) <= 12
    assert all(state.freshness is Freshness.FRESH for state in followed.states.values())
    followed.until(lambda: _versions(proxy)[-1] > _versions(proxy)[0])


def _versions(proxy: FaultProxy) -> list[int]:
    return [
        int(request.query["resourceVersion"])
        for request in proxy.requests
        if request.path == PODS and request.is_watch
    ]
