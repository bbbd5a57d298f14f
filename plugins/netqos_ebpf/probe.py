"""Find out whether the programs run on this host, by loading them once without attaching or pinning anything."""

from __future__ import annotations

from pathlib import Path

from netqos.backend import Capabilities
from netqos.errors import NetqosError
from netqos.model.health import Finding, error, warning
from netqos.model.levels import Direction
from netqos_ebpf.kernel import pins
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.errors import ForeignPin, MissingCapabilities, NoBpffs, NoLibbpf, VerifierRefused

_CODES = {
    NoLibbpf: "ebpf-no-libbpf",
    MissingCapabilities: "ebpf-no-capabilities",
    VerifierRefused: "ebpf-verifier-refused",
    ForeignPin: "ebpf-foreign-pin",
}


def probe(name: str, root: Path) -> Capabilities:
    """Return the capabilities of the backend `name`, which pins under `root`."""
    subject = f"backend {name}"
    try:
        Datapath.open(None).close()
        if existing := Datapath.existing(root):
            existing.close()
    except NetqosError as problem:
        code = next((code for kind, code in _CODES.items() if isinstance(problem, kind)), "ebpf-unavailable")
        message = ": ".join(filter(None, (problem.subject, problem.message)))
        return Capabilities(available=False, findings=(error(code, subject, message, hint=problem.hint),))
    return Capabilities(
        available=True,
        enforces=frozenset(Direction),
        lends=True,
        rules=True,
        sees_redirects=True,
        findings=_check_bpffs(subject, root),
    )


def _check_bpffs(subject: str, root: Path) -> tuple[Finding, ...]:
    try:
        pins.check_bpffs(root)
    except NoBpffs as problem:
        message = (
            f"{root}: {problem.message}; the programs are attached as clsact filters, and a restart resets their "
            "counters and drops the limits of pods that are not listed yet"
        )
        return (warning("ebpf-no-bpffs", subject, message, hint=problem.hint),)
    return ()
