"""Count the instructions that this kernel's verifier processes for each program of the ebpf backend.

`python -m testbed.bpf.verifier [OBJECT]` prints the counts.
"""

from __future__ import annotations

import ctypes
import re
import sys
from collections import defaultdict
from pathlib import Path

from netqos.linux.ebpf import libbpf
from netqos.linux.ebpf.errors import VerifierRefused
from testbed.environment import ROOT

_OBJECT_FILE = (
    ROOT / "plugins/netqos_ebpf/netqos.bpf.o"
)  # importing the backend takes long in an emulated machine
_LOG_BYTES = 64 << 10


def processed_instructions(object_file: Path) -> dict[str, int]:
    """Load an object file, and return the count of each program by name."""
    logs: dict[str, ctypes.Array[ctypes.c_char]] = defaultdict(
        lambda: ctypes.create_string_buffer(_LOG_BYTES)
    )
    try:
        descriptors = libbpf.load(object_file.read_bytes(), {}, needs_perfmon=False, statistics=logs)
    except VerifierRefused as refusal:
        for program, log in logs.items():
            refusal.add_note(f"{program}: {log.value.decode()}")
        raise
    for descriptor in descriptors.values():
        descriptor.close()
    counts = {}
    for program, log in logs.items():
        (count,) = re.findall(rb"^processed (\d+) insns", log.value, re.MULTILINE)
        counts[program] = int(count)
    return counts


if __name__ == "__main__":
    for name, instructions in processed_instructions(
        Path(sys.argv[1]) if sys.argv[1:] else _OBJECT_FILE
    ).items():
        sys.stdout.write(f"{name} {instructions}\n")
