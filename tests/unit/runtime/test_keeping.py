"""The keeper touches the disk for what changed, and for nothing else."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock, call

import pytest

from netqos.runtime.checkpoint import Keeper

OLD, NEW = (("netqos.yaml", "old"),), (("netqos.yaml", "new"),)


async def test_a_configuration_is_written_once_and_without_a_beat() -> None:
    parts = Mock()
    keeper = Keeper(parts, None, config=Path("netqos.yaml"), documents=OLD)
    for documents in (OLD, NEW, NEW):
        await keeper.accept(documents)
    assert parts.memory.mock_calls == [call.configuration.save(NEW)]


async def test_a_memory_that_changed_is_saved_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = Mock()
    parts.clock.monotonic.return_value = 0.0
    parts.watch.proven.return_value = {}

    def beat(_now_s: float) -> float:
        if parts.reconciler.last_good == "newer":
            raise asyncio.CancelledError
        parts.memory.reset_mock()
        parts.reconciler.last_good = "newer"
        return 0.0

    monkeypatch.setattr("netqos.runtime.checkpoint.until_beat_s", beat)
    with pytest.raises(asyncio.CancelledError):
        await Keeper(parts, None, config=Path("netqos.yaml"), documents=OLD).follow()
    assert parts.memory.mock_calls == [call.last_good.save("newer")]
