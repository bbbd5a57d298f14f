"""From a policy and a total to each level's guarantee and ceiling."""

from __future__ import annotations

from fractions import Fraction

import pytest

from netqos.engine.node.bands import NO_CLAIMS, Bands, resolve_bands
from netqos.engine.node.last_good import LastClaims
from netqos.model.health import Severity
from netqos.model.inputs import LevelPolicy, NodePolicy, Percent
from netqos.model.levels import Direction, Level
from tests.unit.engine.given import M, codes, level, policy

OFF = LevelPolicy(enabled=False)
INVALID, ADJUSTED = "invalid-policy", "guarantee-adjusted"


def tx(node_policy: NodePolicy, total: int = 1000, last: LastClaims = NO_CLAIMS) -> Bands:
    return resolve_bands(node_policy, Direction.TX, total * M, last)


def mbit(bands: Bands) -> list[tuple[float, float]]:
    """Return the guarantee and ceiling of each level in Mbit/s."""
    return [(band.guarantee_bps / M, band.ceiling_bps / M) for band in bands.levels]


def rejected(*levels: Level) -> NodePolicy:
    """Build a policy in which nothing of these levels could be parsed."""
    return policy(invalid=frozenset(levels))


@pytest.mark.parametrize(
    ("node_policy", "expected"),
    [
        pytest.param(policy(), [(400, 1000), (300, 1000), (300, 1000)], id="nothing said: 40:30:30"),
        pytest.param(
            policy(l1=level(guarantee=Percent(50))), [(200, 1000), (500, 1000), (300, 1000)], id="one given"
        ),
        pytest.param(
            policy(l1=level(guarantee=Percent(90))),
            [(10, 1000), (900, 1000), (90, 1000)],
            id="the other gives way",
        ),
        pytest.param(
            policy(l2=level(ceiling=200 * M)),
            [(500, 1000), (300, 1000), (200, 200)],
            id="within its own ceiling",
        ),
        pytest.param(
            policy(l2=level(guarantee=Percent(5), ceiling=Percent(9), enabled=False)),
            [(400, 1000), (300, 1000), (300, 1000)],
            id="a disabled class has the defaults",
        ),
        pytest.param(
            policy(l1=level(ceiling=0)), [(400, 1000), (300, 1000), (300, 1000)], id="0 is no ceiling"
        ),
        pytest.param(
            policy(level(ceiling=300 * M)),
            [(300, 300), (300, 1000), (300, 1000)],
            id="m0 within L0's ceiling",
        ),
        pytest.param(
            policy(level(guarantee=Percent(10))),
            [(400, 1000), (300, 1000), (300, 1000)],
            id="L0 asks for less",
        ),
        pytest.param(
            policy(l1=level(guarantee=Percent(Fraction(25, 2)), ceiling=Percent(Fraction(1601, 20)))),
            [(575, 1000), (125, 800.5), (300, 1000)],
            id="fractions of a percent",
        ),
        pytest.param(
            policy(l1=level(guarantee=700 * M), l2=level(guarantee=Percent(29))),
            [(10, 1000), (700, 1000), (290, 1000)],
            id="both kinds of amounts, 99 percent together",
        ),
    ],
)
def test_values_and_defaults(node_policy: NodePolicy, expected: list[tuple[float, float]]) -> None:
    bands = tx(node_policy)
    assert (mbit(bands), bands.findings) == (expected, ())


@pytest.mark.parametrize(
    ("node_policy", "expected", "reported"),
    [
        pytest.param(
            policy(l1=level(guarantee=0), l2=level(guarantee=Percent(0))),
            [(980, 1000), (10, 1000), (10, 1000)],
            [(ADJUSTED, "L1", "0", "10M"), (ADJUSTED, "L2", "0", "10M")],
            id="0 becomes 1 percent",
        ),
        pytest.param(
            policy(l2=level(guarantee=0, ceiling=2 * M)),
            [(698, 1000), (300, 1000), (2, 2)],
            [(ADJUSTED, "L2", "0", "2M")],
            id="the minimum stays within the ceiling",
        ),
        pytest.param(
            policy(l2=level(guarantee=990 * M)),
            [(10, 1000), (10, 1000), (980, 1000)],
            [(ADJUSTED, "L2", "990M", "980M")],
            id="99 percent leave too little for two levels",
        ),
        pytest.param(
            policy(l1=level(guarantee=Percent(60)), l2=level(guarantee=Percent(50))),
            [(10, 1000), (540, 1000), (450, 1000)],
            [(INVALID, "L1", "600M", "540M"), (INVALID, "L2", "500M", "450M")],
            id="both shrink by one factor",
        ),
        pytest.param(
            policy(l1=level(guarantee=Percent(100)), l2=level(guarantee=Percent(1))),
            [(10, 1000), (980, 1000), (10, 1000)],
            [(INVALID, "L1", "1G", "980M")],
            id="never below 1 percent",
        ),
        pytest.param(
            policy(l1=level(guarantee=500 * M, ceiling=400 * M), l2=level(ceiling=1200 * M)),
            [(300, 1000), (400, 400), (300, 1000)],
            [(INVALID, "L1", "500M", "400M"), (INVALID, "L2", "1.2G", "1G")],
            id="a guarantee over its ceiling, a ceiling over the total",
        ),
        pytest.param(
            policy(level(guarantee=Percent(60))),
            [(400, 1000), (300, 1000), (300, 1000)],
            [(INVALID, "L0", "600M", "400M")],
            id="L0 requests more than is left",
        ),
        pytest.param(
            policy(level(guarantee=Percent(70)), OFF),
            [(400, 1000), (300, 1000), (300, 1000)],
            [(ADJUSTED, "L0", "700M", "400M")],
            id="L0 requests the default guarantee of a disabled class",
        ),
        pytest.param(
            policy(level(ceiling=2 * M)),
            [(5, 5), (300, 1000), (300, 1000)],
            [(INVALID, "L0", "2M", "5M")],
            id="the ceiling of L0 is at least 5M",
        ),
        pytest.param(
            policy(level(ceiling=1001 * M)),
            [(400, 1000), (300, 1000), (300, 1000)],
            [(INVALID, "L0", "1.001G", "1G")],
            id="the ceiling of L0 is at most the total",
        ),
    ],
)
def test_an_adjustment_is_a_warning_with_the_requested_and_the_applied_value(
    node_policy: NodePolicy, expected: list[tuple[float, float]], reported: list[tuple[str, str, str, str]]
) -> None:
    bands = tx(node_policy)
    assert mbit(bands) == expected
    for finding, (code, name, requested, applied) in zip(bands.findings, reported, strict=True):
        assert (finding.code, finding.subject, finding.severity) == (
            code,
            f"policy {name} tx",
            Severity.WARNING,
        )
        assert {requested, applied} <= {word.strip(",;") for word in finding.message.split()}
    assert len(bands.problems) == codes(bands.findings).count(INVALID)


def test_last_good_percentages_and_defaults_follow_the_total() -> None:
    good = tx(policy(l1=level(guarantee=Percent(50), ceiling=Percent(80))), total=1000)
    bands = tx(rejected(Level.L1, Level.L2), total=400, last=good.last_good)
    assert mbit(bands) == [(80, 400), (200, 320), (120, 400)]
    raised = tx(rejected(Level.L1, Level.L2), total=2000, last=bands.last_good)
    assert mbit(raised) == [(400, 2000), (1000, 1600), (600, 2000)]


def test_last_good_quantities_are_adjusted_to_a_lower_total() -> None:
    good = tx(policy(l1=level(guarantee=400 * M, ceiling=900 * M), l2=level(guarantee=200 * M)))
    bands = tx(rejected(Level.L1, Level.L2), total=500, last=good.last_good)
    assert mbit(bands) == [(5, 500), (330, 500), (165, 500)]
    assert bands.last_good == good.last_good


def test_directions_are_independent() -> None:
    node_policy = policy(l1=level(guarantee=(Percent(30), 700 * M), ceiling=(None, 500 * M)))
    assert not resolve_bands(node_policy, Direction.TX, 1000 * M).findings
    assert resolve_bands(node_policy, Direction.RX, 1000 * M).findings
