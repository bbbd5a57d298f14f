"""A start passes the programs to the verifier at most once."""

from contextlib import closing
from pathlib import Path

import pytest

from netqos.linux.ebpf import libbpf
from netqos.testing.harness import converge
from netqos_ebpf.kernel import datapath, loader
from tests.calls import Calls
from tests.kernel.ebpf.host import NODE, Host

pytestmark = pytest.mark.kernel("veth", "bpf")


@pytest.fixture
def host():
    with closing(Host()) as created:
        yield created


@pytest.fixture
def calls(monkeypatch):
    counts = Calls()
    counts.watch(monkeypatch, libbpf, "load")
    return counts


@pytest.fixture
def new_process(host, calls, monkeypatch):
    """Return a probed backend that knows nothing of earlier loads."""

    async def probed(**options):
        monkeypatch.setattr(loader, "_accepted_code", set())
        calls.clear()
        backend = host.backend(**options)
        assert (await backend.probe()).available
        return backend

    return probed


def unpin_programs(host):
    """Leave only the maps, which is what a new release finds."""
    for pin in host.root.glob("v1/programs/*"):
        pin.unlink()


def open_bpf_objects():
    descriptors = [path for path in Path("/proc/self/fd").iterdir() if path.is_symlink()]
    return sum(path.readlink().name.startswith("anon_inode:bpf") for path in descriptors)


@pytest.mark.parametrize("has_bpffs", [True, False])
async def test_the_first_start_loads_once(host, new_process, calls, tmp_path, *, has_bpffs):
    backend = await new_process(pinPath=str(host.root if has_bpffs else tmp_path))
    assert not host.root.exists()
    await converge(backend, NODE)
    assert calls["load"] == 1


async def test_a_restart_loads_nothing(new_process, calls):
    await converge(await new_process(), NODE)
    await converge(await new_process(), NODE)
    assert calls["load"] == 0


async def test_an_upgrade_loads_once_and_keeps_the_maps(host, new_process, calls):
    await converge(await new_process(), NODE)
    unpin_programs(host)
    inode = (host.root / "v1/maps/nq_slots").stat().st_ino
    await converge(await new_process(), NODE)
    assert calls["load"] == 1
    assert (host.root / "v1/maps/nq_slots").stat().st_ino == inode


async def test_programs_whose_maps_were_removed_after_the_probe_are_loaded_again(host, new_process, calls):
    await converge(await new_process(), NODE)
    unpin_programs(host)
    backend = await new_process()
    datapath.remove(host.root)
    await converge(backend, NODE)
    assert calls["load"] == 2


async def test_closing_an_unused_backend_releases_the_programs(new_process):
    before = open_bpf_objects()
    backend = await new_process()
    await backend.close()
    assert open_bpf_objects() == before
