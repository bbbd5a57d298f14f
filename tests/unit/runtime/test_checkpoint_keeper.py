"""A configuration is written before it is in force, unless the disk hangs."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from unittest.mock import MagicMock, sentinel

from netqos.runtime.checkpoint import Keeper


async def test_a_disk_that_hangs_holds_no_configuration_up_and_gets_the_newest_in_the_end() -> None:
    parts, disk = MagicMock(), threading.Event()
    save = parts.memory.configuration.save
    save.side_effect = lambda _documents: disk.wait(30)
    keeper = Keeper(parts, None, config=Path("netqos.yaml"), documents=sentinel.first)
    async with asyncio.timeout(10):
        await keeper.accept(sentinel.second)
        await keeper.accept(sentinel.third)
    save.assert_called_once_with(sentinel.second)
    disk.set()
    await keeper.end()
    save.assert_called_with(sentinel.third)
