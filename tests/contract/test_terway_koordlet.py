"""The terway backend beside koordlet's `TerwayQoS` hook, whose file operations are replayed here."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from netqos.model.health import Severity
from netqos.testing import states
from netqos.testing.harness import converge
from netqos_terway.koordlet import HOLD_S
from tests.contract.terwayhost import TerwayHost

STATE = states.node()
LIMITS = "hw_tx_bps_max 125000000\nhw_rx_bps_max 125000000\n" + "".join(
    f"offline_{level}_{direction}_bps_{bound} 30000000\n"
    for level in ("l1", "l2")
    for direction in ("tx", "rx")
    for bound in ("min", "max")
)
PODS = json.dumps({"1f": {"podName": "web", "podNamespace": "prod", "podUID": "1f"}}, separators=(",", ":"))


@pytest.fixture
def host():
    harness = TerwayHost()
    harness.now_s = 0.0
    yield harness
    harness.close()


async def started(host):
    backend = host.make_backend(replace(host.context(), monotonic=lambda: host.now_s))
    await backend.probe()
    await converge(backend, STATE)
    return backend


async def errors(backend):
    """Repair the files, and return the errors that are reported afterwards."""
    await converge(backend, STATE)
    return [
        finding
        for finding in backend.plan(STATE, await backend.observe()).findings
        if finding.severity is Severity.ERROR
    ]


@pytest.mark.parametrize(
    ("name", "text"), [("global_bps_config", LIMITS), ("pod.json", PODS)], ids=["limits", "pods"]
)
async def test_a_file_in_koordlets_format_is_an_error_until_koordlet_has_stopped(host, name, text):
    backend = await started(host)
    (host.folder / name).write_text(text)
    [finding] = await errors(backend)
    assert finding.code == "koordlet-terway-conflict"
    assert "TerwayQoS" in finding.message
    assert (host.folder / name).read_text() != text
    assert await backend.is_untouched()
    host.now_s += HOLD_S
    assert not await backend.is_untouched()
    assert await errors(backend) == []
    assert await backend.is_untouched()


async def test_repeated_deletion_is_an_error_and_a_single_one_is_not(host):
    backend = await started(host)
    errors_per_round = []
    for pause_s in (0, HOLD_S, 30):
        host.now_s += pause_s
        host.global_file.unlink()
        host.pod_file.unlink()
        errors_per_round.append(
            [(finding.code, "TerwayQoS" in finding.message) for finding in await errors(backend)]
        )
    assert errors_per_round == [[], [], [("koordlet-terway-conflict", True)]]


async def test_files_left_by_a_koordlet_that_has_stopped_are_taken_over(host):
    host.global_file.write_text(LIMITS)
    host.pod_file.write_text(PODS)
    assert await errors(await started(host)) == []


async def test_other_edits_are_not_attributed_to_koordlet(host):
    backend = await started(host)
    for text in ("", "hw_tx_bps_max 1\n", "{}"):
        host.global_file.write_text(text)
        host.pod_file.write_text(text)
        assert await errors(backend) == []
