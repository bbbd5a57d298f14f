"""The ebpf backend's work follows change, and what it keeps between readings hides none."""

from collections import Counter
from contextlib import closing

import pytest

from netqos.linux import netlink, tc, tc_requests
from netqos.linux.ebpf import tcx
from netqos.testing.harness import converge
from netqos_ebpf import reader
from netqos_ebpf.kernel.pins import Pins
from tests.kernel.ebpf.host import NODE, UPLINK, Host

pytestmark = pytest.mark.kernel("veth", "bpf")


@pytest.fixture
async def node():
    with closing(Host()) as host:
        host.tc("qdisc add dev wire0 root pfifo limit 10")
        backend = host.backend()
        await backend.probe()
        await converge(backend, NODE)
        await backend.observe()
        yield host, backend


@pytest.fixture
def work(node, monkeypatch):
    counts = Counter()

    def count(owner, name):
        function = getattr(owner, name)

        def counted(*arguments, **options):
            counts[name] += 1
            return function(*arguments, **options)

        monkeypatch.setattr(owner, name, counted)

    count(reader, "read")
    count(Pins, "open")
    return counts


async def test_a_foreign_read_is_no_change(node, work):
    _host, backend = node
    with netlink.open_socket() as sock:
        sock.send(tc_requests.get_qdisc_at(UPLINK.index, tc.ROOT).frame(1))
        assert sock.recv(8192)
    assert await backend.is_untouched()
    assert not work


async def test_a_change_is_read_once_and_opens_no_known_pin(node, work):
    host, backend = node
    host.tc("qdisc change dev wire0 root pfifo limit 20")
    assert not await backend.is_untouched()
    observed = await backend.observe()
    assert work == {"read": 1}
    assert observed.specs == (await host.backend().observe()).specs


@pytest.mark.kernel("tcx")
async def test_a_link_that_was_detached_behind_its_pin_is_noticed(node):
    host, backend = node
    before = (await backend.observe()).specs
    links = list(Pins(host.root).managed("links"))
    with closing(Pins(host.root).open(links[0][0])) as link:
        tcx.detach(link)
    assert len(before.keys() - (await backend.observe()).specs.keys()) == 1
