"""The texts and Events of override changes, and their delivery."""

from dataclasses import replace

from structlog.testing import CapturingLogger

from netqos.model.levels import Level, PerDirection
from netqos.sources.overrides import OverrideStore
from netqos.status.override_changes import Author, OverrideChange
from netqos.telemetry.override_trail import OverrideTrail
from netqos.testing.clock import FakeClock
from tests.unit.status.sample import OVERRIDE, M
from tests.unit.telemetry.fake_server import Server, failed

OLD = replace(OVERRIDE, uid="u-1", pod="shop/web", level=Level.L2, user="alice")
NEW = replace(OLD, level=None, limits=PerDirection(tx=10 * M, rx=0))


def change(action="set", override=NEW, **more):
    unix_s = override.expires_wall_s - 5400
    return OverrideChange(
        action=action, at_s=1, unix_s=unix_s, override=override, author=Author.of(override), **more
    )


def test_a_replacement_names_the_settings_that_it_dropped():
    assert change(replaced=OLD).describe() == (
        "override set: egress 10M, ingress unlimited for 1h30m; replaces level L2, ingress 7M; "
        "dropped level L2; by alice (self-reported, uid 0), reason: load test"
    )


def test_a_replacement_that_drops_everything_lists_it_once():
    text = change(replaced=replace(OLD, limits=PerDirection(tx=None, rx=None))).describe()
    assert (text.count("level L2"), "dropped level L2" in text) == (1, True)


def test_an_ending_names_both_authors():
    text = replace(change("ended"), author=Author(uid=7)).describe()
    assert text.endswith("by uid 7; set by alice (self-reported, uid 0), reason: load test")


def test_a_workload_gets_a_log_line_but_no_event():
    log, events = CapturingLogger(), []
    OverrideTrail(log, events.append).record(change(override=replace(NEW, uid="workload:a/b", pod="a/b")))
    assert ([call.args for call in log.calls], events) == ([("override-set",)], [])


def test_events_wait_for_an_unreachable_server_and_keep_their_order():
    server = Server(problem=failed(503))
    trail = OverrideTrail(CapturingLogger(), server.reporter.send_event)
    trail.record(change())
    trail.record(change("expired"))
    server.run(10)
    server.problem = None
    assert server.run(600) is None
    assert [body["reason"] for _, _, body in server.accepted] == ["OverrideSet", "OverrideExpired"]


def test_a_denied_event_is_logged_and_blocks_no_other():
    server = Server(problem=failed(403))
    OverrideTrail(CapturingLogger(), server.reporter.send_event).record(change())
    assert (server.run(600), server.attempts, server.logged) == (None, 1, ["not_told"])


def test_an_override_that_ran_out_during_a_restart_expires_once():
    store = OverrideStore([replace(OLD, expires_wall_s=0.0)], FakeClock())
    assert (store.active(), len(store.take_expired()), store.take_expired()) == ({}, 1, [])
