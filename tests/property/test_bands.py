"""No parsable NodeSLO starves a level, for any total and any earlier policy."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from netqos.koordinator.nodeslo import parse_node_slo
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.levels import Direction, PerDirection
from netqos.settings.values import Settings
from tests.property.strategies import between
from tests.unit.engine.given import composed

percentages = st.sampled_from((0, 1, 30, 70, 99, 100)) | st.integers(0, 100)
totals = st.sampled_from((1000, 10**7, 10**8)) | between(1000, 4 * 10**11)


def specs(total_bps, extra=None):
    """Generate NodeSLO specs in either format with network QoS on. `extra` adds unparsable values."""
    quantities = (st.just(0) | between(1000, 2 * total_bps) | st.integers(1000, 10**6)).map(str)
    quantities = quantities if extra is None else quantities | extra

    def amounts(keys, values, **more):
        return st.fixed_dictionaries({}, optional={**dict.fromkeys(keys, values), **more})

    keys = ("egressRequest", "egressLimit", "ingressRequest", "ingressLimit")
    qos = amounts(keys, percentages | quantities, enable=st.booleans())
    names = ("systemClass", "lsrClass", "lsClass", "beClass")
    upstream = st.builds(
        lambda classes, name, values: {
            "resourceQOSStrategy": {
                key: {"networkQOS": class_qos}
                for key, class_qos in {**classes, name: {**values, "enable": True}}.items()
            }
        },
        amounts(names, qos),
        st.sampled_from(("systemClass", "lsClass", "beClass")),
        qos,
    )
    proposal = amounts(("l0", "l1", "l2"), amounts(("tx", "rx", "txMin", "rxMin"), percentages | quantities))
    return upstream | proposal.map(
        lambda levels: {"networkQOSStrategy": {"enable": True, "nodeBandwidthLimit": levels}}
    )


def apply(spec, total_bps, last_good=EMPTY_LAST_GOOD):
    settings = Settings(bandwidth=PerDirection(tx=total_bps, rx=total_bps), allow_small_total=True)
    slo, _ = parse_node_slo({"spec": spec}, subject="nodeslo a")
    return composed(settings=settings, slo=slo, last_good=last_good)


@given(st.data(), totals, totals)
def test_every_level_has_a_guarantee_whatever_came_before(data, total_bps, earlier_total_bps):
    spec = data.draw(specs(total_bps))
    result = apply(spec, total_bps)
    for direction in Direction:
        bands = result.desired.directions[direction].levels
        for band in bands:
            assert 0 < band.guarantee_bps <= band.ceiling_bps <= total_bps
            assert band.guarantee_bps * 100 >= total_bps or band.guarantee_bps == band.ceiling_bps
        assert sum(band.guarantee_bps for band in bands) <= total_bps

    last_good = EMPTY_LAST_GOOD
    for earlier in data.draw(st.lists(specs(earlier_total_bps, st.just("fast")), min_size=1, max_size=2)):
        last_good = apply(earlier, earlier_total_bps, last_good).last_good
    again = apply(spec, total_bps, last_good)
    assert (again.desired, again.findings) == (result.desired, result.findings)
