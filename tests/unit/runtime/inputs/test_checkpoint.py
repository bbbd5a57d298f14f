"""The checkpoint writer saves only what changed, and does not block on a hung disk."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from unittest.mock import MagicMock, Mock, call, sentinel

import pytest

from netqos.runtime.inputs.checkpoint import CheckpointWriter

OLD, NEW = (("netqos.yaml", "old"),), (("netqos.yaml", "new"),)


async def test_new_configuration_is_saved_once_and_immediately() -> None:
    parts = Mock()
    keeper = CheckpointWriter(parts, None, config=Path("netqos.yaml"), documents=OLD)
    for documents in (OLD, NEW, NEW):
        await keeper.accept(documents)
    assert parts.checkpoints.mock_calls == [call.configuration.save(NEW)]


async def test_only_the_changed_checkpoint_is_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = Mock()
    parts.clock.monotonic.return_value = 0.0
    parts.capacity.confirmed_limits.return_value = {}
    parts.reconciler.last_good_to_save = lambda: parts.reconciler.last_good

    async def poll(_delay_s: float) -> None:
        if parts.reconciler.last_good == "newer":
            raise asyncio.CancelledError
        parts.checkpoints.reset_mock()
        parts.reconciler.last_good = "newer"

    monkeypatch.setattr(asyncio, "sleep", poll)
    with pytest.raises(asyncio.CancelledError):
        await CheckpointWriter(parts, None, config=Path("netqos.yaml"), documents=OLD).run()
    assert parts.checkpoints.mock_calls == [call.last_good.save("newer")]


async def test_hung_disk_does_not_block_a_configuration_and_gets_the_latest_at_shutdown() -> None:
    parts, disk = MagicMock(), threading.Event()
    save = parts.checkpoints.configuration.save
    save.side_effect = lambda _documents: disk.wait(30)
    keeper = CheckpointWriter(parts, None, config=Path("netqos.yaml"), documents=sentinel.first)
    async with asyncio.timeout(10):
        await keeper.accept(sentinel.second)
        await keeper.accept(sentinel.third)
    save.assert_called_once_with(sentinel.second)
    disk.set()
    await keeper.end()
    save.assert_called_with(sentinel.third)
