"""Saving original root qdiscs in a real state directory."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from netqos.backend.saved_roots import RECHECK_S, SavedRoots, document_name
from netqos.host.state import StateFolder
from netqos.linux.traffic_control.root_qdisc import Root, to_document

TBF = Root(kind="tbf", handle=0x770000, options=b"\x01\x02")
MQ = Root(kind="mq", handle=0)


def links(**names: str) -> dict[int, str]:
    return {int(key[1:]): name for key, name in names.items()}


@pytest.mark.parametrize("device", ["eth0", "enP2p1s0", "eth0.100", "a@b:c", "größe0", "\udcff0"])
def test_any_device_name_has_a_valid_document_name(tmp_path: Path, device: str) -> None:
    state = StateFolder(tmp_path / "state")
    state.save(document_name(device), to_document(TBF))
    assert SavedRoots(state).update(links(i7=device)) == {device: TBF}


def test_two_devices_that_swap_names_keep_their_roots(tmp_path: Path) -> None:
    state = StateFolder(tmp_path)
    state.save(document_name("a0"), to_document(TBF))
    state.save(document_name("b0"), to_document(MQ))
    kept = SavedRoots(state)
    assert kept.update(links(i1="a0", i2="b0")) == {"a0": TBF, "b0": MQ}
    assert kept.update(links(i1="b0", i2="a0")) == {"b0": TBF, "a0": MQ}
    assert SavedRoots(state).update(links(i1="b0", i2="a0")) == {"b0": TBF, "a0": MQ}


def test_a_deleted_document_is_rewritten_only_while_the_tree_exists(tmp_path: Path) -> None:
    folder = tmp_path / "state"
    state = StateFolder(folder)
    state.save(document_name("up0"), to_document(TBF))
    kept = SavedRoots(state)
    kept.update(links(i1="up0"))
    shutil.rmtree(folder)
    kept.recheck(0.0)
    assert [path.name for path in folder.iterdir()] == ["root-up0.json"]
    kept.update({})
    shutil.rmtree(folder)
    kept.recheck(RECHECK_S)
    assert not folder.exists()
