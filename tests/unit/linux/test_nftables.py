"""Conversion of libnftables errors, and a missing library."""

from __future__ import annotations

import errno
import os
import subprocess
import sys

import pytest

from netqos.errors import NetqosError, Rejected, Retryable, Unsupported
from netqos.linux.nftables import Nftables, error_for


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        (errno.ENOENT, Retryable),
        (errno.EBUSY, Retryable),
        (errno.EAGAIN, Retryable),
        (errno.ENOBUFS, Retryable),
        (errno.EPERM, Unsupported),
        (errno.EOPNOTSUPP, Unsupported),
        (errno.EEXIST, Rejected),
        (errno.EINVAL, Rejected),
    ],
)
def test_the_errno_in_the_message_selects_the_exception(code: int, kind: type[NetqosError]) -> None:
    reason = os.strerror(code)
    error = error_for(f"internal:0:0-0: Error: Could not process rule: {reason}\nadd rule x\n^^^^\n")
    assert type(error) is kind
    assert error.message == f"nft: Could not process rule: {reason}"


@pytest.mark.parametrize(
    "output", ["", "\n", "Error: syntax error, unexpected newline\nfoo\n^\n", "odd words"]
)
def test_a_message_without_an_errno_is_rejected_input(output: str) -> None:
    error = error_for(output)
    assert type(error) is Rejected
    assert error.message


def test_only_the_first_error_is_reported() -> None:
    error = error_for("a: Error: first: No such file or directory\nb: Error: second: File exists\n")
    assert isinstance(error, Retryable)
    assert "second" not in error.message


def test_a_missing_library_is_unsupported_and_says_what_to_install() -> None:
    with pytest.raises(Unsupported) as caught:
        Nftables("libnftables-that-is-not-there.so.1")
    assert "libnftables1" in caught.value.hint


def test_without_cap_net_admin_it_raises_and_keeps_stderr_clean() -> None:
    code = (
        "from netqos.linux.nftables import Nftables\n"
        "from netqos.errors import Unsupported\n"
        "try: Nftables().query('list ruleset')\n"
        "except Unsupported as problem: print(problem)"
    )
    drop_capability = (
        ["setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin"] if os.geteuid() == 0 else []
    )
    done = subprocess.run(
        [*drop_capability, sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
    if "libnftables" in done.stdout:
        pytest.skip("libnftables is not installed")
    assert (done.returncode, done.stdout, done.stderr) == (
        *(0, "this process may not use nftables (it needs CAP_NET_ADMIN)\n", ""),
    )
