"""The BPF programs stay far below the verifier's limit, which each kernel counts differently."""

import platform
import shlex
import sys

import pytest

from netqos.host.windows.programs import WindowPrograms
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
    exit_code = qemu.run(
        kernels.fetched(version), ["sh", "-c", f"{shlex.join(verifier)} && {shlex.join(confined)}"]
    )
    output = capfd.readouterr().out
    assert exit_code == 0, output
    counts = dict(line.split() for line in output.splitlines())
    assert counts.keys() == {program.value for program in Program} | {
        program.name for program in WindowPrograms.PROGRAMS
    }
    assert max(map(int, counts.values())) <= BUDGET, counts
