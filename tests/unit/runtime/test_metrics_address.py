from __future__ import annotations

import pytest

from netqos.errors import Rejected
from netqos.parsing.issues import Issue
from netqos.runtime.startup.validation import validate_settings
from netqos.settings.values import Settings
from netqos.sources.environment import METRICS_LISTEN, metrics_listen


@pytest.mark.parametrize(
    ("configured", "variable", "listen"),
    [
        ("0.0.0.0:9469", None, "0.0.0.0:9469"),
        ("0.0.0.0:9469", "", "0.0.0.0:9469"),
        ("0.0.0.0:9469", "10.0.0.7:9999", "10.0.0.7:9999"),
        ("0.0.0.0:9469", "[10.0.0.7]:9469", "10.0.0.7:9469"),
        ("0.0.0.0:9469", "[fd00::7]:9469", "[fd00::7]:9469"),
        (None, "10.0.0.7:9469", None),
    ],
)
def test_variable_overrides_the_address_but_does_not_enable_metrics(
    configured: str | None, variable: str | None, listen: str | None
) -> None:
    assert metrics_listen(configured, {} if variable is None else {METRICS_LISTEN: variable}) == listen


@pytest.mark.parametrize("variable", ["[]:9469", "fd00::7:9469", "10.0.0.7", "10.0.0.7:99999", "null"])
def test_invalid_variable_is_rejected_by_name(variable: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Rejected, match=METRICS_LISTEN):
        metrics_listen("0.0.0.0:9469", {METRICS_LISTEN: variable})
    monkeypatch.setenv(METRICS_LISTEN, variable)
    issues = [issue for issue in validate_settings(Settings()) if METRICS_LISTEN in issue.message]
    assert [(type(issue), issue.path) for issue in issues] == [(Issue, ("metrics", "listen"))]
