from __future__ import annotations

import pytest

from testbed.environment import Unavailable
from tests.apiserver.fixtures import needed


def test_available_resource_is_returned() -> None:
    assert needed("number to test with", lambda: 7) == 7


def test_unavailable_resource_skips_the_test_with_the_reason() -> None:
    def find() -> int:
        raise Unavailable("packages are not installed: runc")

    with pytest.raises(pytest.skip.Exception) as raised:
        needed("number to test with", find)
    assert raised.value.msg == "no number to test with: packages are not installed: runc"
