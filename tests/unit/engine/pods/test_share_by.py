"""`policy.shareBy` and the namespaces' weights, from the file to the desired state."""

import pytest

from netqos.backend.coverage import extras_ignored
from netqos.errors import Rejected
from netqos.settings.loader import parse_documents
from tests.unit.engine.given import composed, pod, workload


def settings(keys):
    return parse_documents([("netqos.yaml", f"node: {{bandwidth: 1G}}\npolicy: {{{keys}}}\n")])


SHARED = settings("enable: true, shareBy: Namespace, namespaces: [{match: [ci], weight: 3}]")


@pytest.mark.parametrize(
    ("keys", "cause"),
    [
        ("namespaces: [{match: [ci], weight: 2}]", "shared by pod"),
        ("shareBy: namespace, namespaces: [{match: ['*']}, {match: [ci], weight: 2}]", "matches first"),
    ],
)
def test_a_weight_that_has_no_effect_is_reported(keys, cause):
    (notice,) = settings(keys).notices
    assert notice.subject == "netqos.yaml line 2"
    assert cause in notice.message
    assert not SHARED.notices


def test_each_namespace_and_each_workload_is_a_team_with_its_weight():
    desired = composed([pod("ci/a"), pod("ci/b"), pod("web/c"), workload("ci")], settings=SHARED).desired
    weights = sorted((member.namespace, member.weight) for member in desired.pods)
    assert weights == [("ci", 3), ("ci", 3), ("web", 1), ("workload:ci", 3)]


@pytest.mark.parametrize("keys", ["enable: true", "enable: false, shareBy: namespace"])
def test_there_are_no_teams_by_default_or_without_levels(keys):
    desired = composed(
        [pod("ci/a")], settings=settings(f"{keys}, namespaces: [{{match: [ci], weight: 3}}]")
    ).desired
    assert not desired.shares_by_namespace


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("shareBy: team", "shareBy: .*allowed: pod or namespace"),
        ("namespaces: [{match: [a], weight: 0}]", "weight: 0; allowed: a whole number from 1 to 100"),
        ("namespaces: [{match: [a], weight: 101}]", "weight: 101; allowed"),
        ("namespaces: [{match: [a], weight: 1.5}]", "weight: .*allowed"),
        ("dscp: {l2: 64}", "l2: 64 is not a DSCP value"),
    ],
)
def test_a_wrong_value_is_refused(keys, message):
    with pytest.raises(Rejected, match=message):
        settings(keys)


def test_weights_that_cannot_be_enforced_are_reported():
    desired = composed([pod("ci/a")], settings=SHARED).desired
    (finding,) = extras_ignored(desired, "terway")
    assert "not enforced: sharing by namespace" in finding.message
