from __future__ import annotations

from pathlib import Path

import pytest

from testbed import debian
from tests.apiserver.fixtures import needed


@pytest.fixture(scope="session")
def promtool() -> Path:
    return needed("promtool", lambda: debian.program("promtool"))
