"""The BPF programs stay far below the verifier's limit, which each kernel counts differently."""

import platform
import shlex
import sys

import pytest

from netqos.host.windows.programs import WindowPrograms
from netqos.host.windows.uplinks import NodeWindowPrograms
from netqos_ebpf.kernel.values import Program
from testbed.vm import kernels, qemu

pytestmark = [
    pytest.mark.extended,
    pytest.mark.timeout(1800),  # the first run fetches each kernel
    pytest.mark.skipif(platform.machine() != "x86_64", reason="Debian's kernel is emulated only on amd64"),
]

BUDGET = 300_000
"""A kernel refuses a program at 1,000,000 instructions, and a new one has counted 40% more than its predecessor."""


@pytest.mark.parametrize("version", ["5.10", "6.1", "6.12", "6.18"])
def test_no_program_exceeds_the_budget(version, capfd):
    verifier = [sys.executable, "-m", "testbed.bpf.verifier"]
    # The window programs must also load beside tc, without the capability that relaxes the verifier.
    confined = ["setpriv", "--bounding-set=-perfmon,-sys_admin", *verifier, str(WindowPrograms.OBJECT_FILE)]
    adopting = [*verifier, str(WindowPrograms.ADOPTING_OBJECT_FILE)]
    script = " && ".join(shlex.join(command) for command in (verifier, confined, adopting))
    exit_code = qemu.run(kernels.fetched(version), ["sh", "-c", script])
    output = capfd.readouterr().out
    assert exit_code == 0, output
    counts = [line.split() for line in output.splitlines()]
    on_pods = (*WindowPrograms.PROGRAMS, WindowPrograms.INNER_PROGRAM)
    window_programs = [program.name for program in (*on_pods, *NodeWindowPrograms.UPLINK_PROGRAMS)]
    assert sorted(name for name, _ in counts) == sorted(
        [program.value for program in Program] + 2 * window_programs
    )
    assert max(int(count) for _, count in counts) <= BUDGET, counts


def test_windows_cause_no_reset_on_the_node_or_a_nat_gateway_with_the_oldest_kernel(capfd):
    tests = ["tests/system/test_window_conntrack.py", "-k", "strict"]
    exit_code = qemu.run(kernels.fetched("5.10"), [sys.executable, "-m", "pytest", "-q", *tests])
    output = capfd.readouterr().out
    assert exit_code == 0, output
    assert "3 passed" in output
