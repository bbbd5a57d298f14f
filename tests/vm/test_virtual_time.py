"""The guest in virtual time, seen from its host. The stage `virtual-time` builds the kernel."""

import platform
import subprocess
import sys
from functools import partial

import pytest

from testbed.environment import Unavailable, is_virtual_time
from testbed.vm import uml, uml_build
from testbed.vm.calls import in_virtual_time

pytestmark = [
    pytest.mark.extended,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="User-Mode Linux runs only on amd64"),
]


@pytest.fixture(scope="module")
def kernel():
    return uml_build.built()


def test_a_commands_output_and_exit_code_arrive_but_not_its_writes(kernel, tmp_path, capfd):
    script = f"echo one; sleep 60; touch {tmp_path}/file && echo two >/dev/stderr; exit 7"
    assert uml.run(kernel, ["sh", "-c", script]) == 7
    assert capfd.readouterr().out == "one\ntwo\n"
    assert list(tmp_path.iterdir()) == []


def test_a_guest_boots_beside_the_dev_shm_of_a_container():
    script = (
        'mount -t tmpfs -o size=64m,noexec shm /dev/shm && exec "$0" -m testbed.vm --virtual-time echo booted'
    )
    assert (
        subprocess.check_output(["unshare", "-rm", "sh", "-c", script, sys.executable], text=True)
        == "booted\n"
    )


def test_a_busy_wait_is_ended(kernel, monkeypatch):
    monkeypatch.setattr(uml, "MAX_FROZEN_S", 5)
    with pytest.raises(Unavailable, match="clock stood still"):
        uml.run(kernel, [sys.executable, "-c", "while True: pass"])


def test_an_endless_wait_is_ended(kernel, monkeypatch):
    monkeypatch.setattr(uml, "MAX_SILENT_S", 20)
    with pytest.raises(Unavailable, match="printed nothing"):
        uml.run(kernel, ["sleep", "infinity"])


def test_functions_run_in_guests_and_a_failure_is_reported(capfd):
    results = in_virtual_time([is_virtual_time, partial(int, "7"), partial(int, "seven")])
    assert [next(results), next(results)] == [True, 7]
    with pytest.raises(Unavailable):
        next(results)
    assert "ValueError" in capfd.readouterr().err
