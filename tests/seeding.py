"""Give every run the same property examples and the same order, unless `./dev test --explore` asks for new ones."""

from __future__ import annotations

import hypothesis
import pytest

from testbed.environment import EXPLORE_FACTOR

_ORDER_SEED = 1

# The parent is explicit because hypothesis would otherwise choose one by its own test for CI. Nothing depends on time,
# because a shared machine stalls now and then.
hypothesis.settings.register_profile(
    "netqos",
    hypothesis.settings.get_profile("default" if EXPLORE_FACTOR else "ci"),
    max_examples=50,
    deadline=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
    print_blob=True,
    derandomize=not EXPLORE_FACTOR,
)
hypothesis.settings.load_profile("netqos")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if not EXPLORE_FACTOR and config.getoption("randomly_seed", None) == "default":
        config.option.randomly_seed = _ORDER_SEED


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Multiply the examples of each test. A profile cannot, because a test's own `max_examples` overrides it."""
    if EXPLORE_FACTOR <= 1:
        return
    scaled = {}  # computed first, because tests share functions and classes
    for item in items:
        for owner, name in ((item.function, "_hypothesis_internal_use_settings"), (item.cls, "settings")):
            if isinstance(settings := getattr(owner, name, None), hypothesis.settings):
                scaled[owner, name] = hypothesis.settings(
                    settings, max_examples=settings.max_examples * EXPLORE_FACTOR
                )
        if hasattr(item.cls, "max_examples"):  # the backends' contract
            scaled[item.cls, "max_examples"] = item.cls.max_examples * EXPLORE_FACTOR
        item.add_marker(
            pytest.mark.timeout(int(item.config.getini("timeout")) * EXPLORE_FACTOR), append=False
        )
    for (owner, name), value in scaled.items():
        setattr(owner, name, value)
