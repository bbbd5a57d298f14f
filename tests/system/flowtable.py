"""Fill the table in which a backend records the host's connections."""

import contextlib
import itertools
import socket
import struct

CAPACITY = 65_536
_PORTS = range(10_000, 50_000)
_TCP_HEADER = struct.Struct("!HHIIBBHHH")
_FIVE_WORDS, _ACK = 0x50, 0x10


@contextlib.contextmanager
def full_flow_table(site, backend, *, nft_set="host4", sender=None):
    """Keep the table of `site.node` full for the block.

    The ebpf backend's entries stay until they are evicted, so ACKs to `site.wire` from `sender` (default: the node)
    fill it. The tc backend's expire faster than a slow machine sends, so its set or map `nft_set` gets lasting ones.
    """
    if backend == "ebpf":
        (sender or site.node).call(_send_acks, site.wire.address)
        yield
        return
    _fill_set(site.node, nft_set)
    yield
    site.node.run(["nft", f"flush {'set' if _is_set(nft_set) else 'map'} netdev netqos_edge {nft_set}"])


def _is_set(name):
    return name.startswith("host")


def _connections():
    return itertools.product(range(9000, 9002), _PORTS)


def _fill_set(node, name):
    """Add ever smaller batches, because live connections hold an unknown number of entries."""
    connections = _connections()
    value = "" if _is_set(name) else " : 1:1"

    def add(count):
        elements = ", ".join(
            f"192.0.2.1 . 192.0.2.2 . {port} . {other} timeout 1h{value}"
            for port, other in itertools.islice(connections, count)
        )
        command = f"add element netdev netqos_edge {name} {{ {elements} }}"
        return node.run(["nft", "-f", "-"], text=command, check=False, timeout_s=120)

    assert add(CAPACITY - 128).returncode == 0
    for count in (64, 32, 16, 8, 4, 2):
        add(count)
    while (last := add(1)).returncode == 0:
        pass
    assert "Too many open files" in last.stderr  # ENFILE


def _send_acks(address):
    """Send one segment on each connection. The peer discards it without a reset, because it has no checksum."""
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as sender:
        sender.connect((address, 0))
        for source_port, port in _connections():
            sender.send(_TCP_HEADER.pack(source_port, port, 1, 1, _FIVE_WORDS, _ACK, 1000, 0, 0))
