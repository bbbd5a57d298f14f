"""A download over QUIC, with the example programs of ngtcp2. Installing their packages would add a certificate."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

from netqos.rig.node import Rig
from testbed import debian

DATAGRAM_BYTES = 1444
"""The size that ngtcp2 finds on a path with an MTU of 1500."""

_PORT = "4433"
_FILE_BYTES = 1 << 30


@contextmanager
def download(rig: Rig, pod: str) -> Iterator[None]:
    """Let a pod fetch a large file from the wire, whose server sends with BBR."""
    key = rig.folder / "quic.key"
    certificate = rig.folder / "quic.crt"
    self_signed = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=wire"
    rig.wire.run([*self_signed.split(), "-keyout", str(key), "-out", str(certificate)])
    with (rig.folder / "large").open("wb") as file:
        file.truncate(_FILE_BYTES)
    address = rig.wire.address
    serving = ["--quiet", "--cc=bbr", f"--htdocs={rig.folder}", address, _PORT, str(key), str(certificate)]
    server = rig.wire.popen([*_command("usr/sbin/gtlsserver"), *serving])
    time.sleep(0.5)
    fetching = ["--quiet", address, _PORT, f"https://{address}/large"]
    client = rig.pod(pod).popen([*_command("usr/bin/gtlsclient"), *fetching])
    try:
        yield
    finally:
        client.kill()
        server.kill()


def _command(program: str) -> list[str]:
    folder = debian.ngtcp2()
    (libraries,) = folder.glob("usr/lib/*-linux-gnu")
    return ["env", f"LD_LIBRARY_PATH={libraries}", str(folder / program)]
