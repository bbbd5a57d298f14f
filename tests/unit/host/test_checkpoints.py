from __future__ import annotations

import dataclasses
import json
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.model.composed import EMPTY_LAST_GOOD, LastGood, LevelClaim
from netqos.model.ids import PodUid
from netqos.model.inputs import LevelPolicy, NodePolicy, Override, Percent
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.rules import IpMatch, PortMatch, PortRange, Protocol, Rule
from tests.unit.host.json_store import JsonStore

bps = st.integers(0, 10**15)
uids = st.text(min_size=1).map(PodUid)
percents = st.builds(
    Percent, st.integers(0, 100) | st.fractions(0, 100).filter(lambda share: share.denominator > 1)
)
amounts = st.none() | bps | percents
ports = st.builds(PortRange, low=st.integers(0, 65535), high=st.integers(0, 65535))
matches = st.builds(IpMatch, networks=st.lists(st.text()).map(tuple)) | st.builds(
    PortMatch,
    ranges=st.lists(ports).map(tuple),
    protocol=st.none() | st.sampled_from(Protocol),
    expression=st.text(),
)
rules = st.builds(
    Rule,
    matches=st.lists(matches, max_size=3).map(tuple),
    level=st.none() | st.sampled_from(Level),
    dscp=st.none() | st.integers(0, 63),
    minimum_bps=st.none() | bps,
    maximum_bps=st.none() | bps,
)


def both(kind: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.builds(PerDirection, tx=kind, rx=kind)


def each(kind: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.builds(PerLevel, kind, kind, kind)


policies = st.builds(
    NodePolicy,
    source=st.text(),
    enabled=st.none() | st.booleans(),
    total=both(st.none() | bps),
    levels=each(
        st.builds(
            LevelPolicy, enabled=st.none() | st.booleans(), guarantee=both(amounts), ceiling=both(amounts)
        )
    ),
    invalid=st.frozensets(st.sampled_from(Level)),
    backends=st.none() | st.lists(st.text()).map(tuple),
)
claims = st.builds(LevelClaim, enabled=st.booleans(), guarantee=amounts, ceiling=amounts)
last_goods = st.builds(
    LastGood,
    limits=st.dictionaries(uids, both(st.none() | st.tuples(bps, st.text())), max_size=3),
    rules=st.dictionaries(uids, both(st.lists(rules, max_size=2).map(tuple)), max_size=2),
    policy=st.none() | policies,
    claims=st.dictionaries(st.sampled_from(Direction), each(st.none() | claims)),
    totals=both(st.none() | st.tuples(bps, st.text())),
)
times = st.floats(allow_nan=False, allow_infinity=False)
overrides = st.builds(
    Override,
    uid=uids,
    limits=both(st.none() | bps),
    level=st.none() | st.sampled_from(Level),
    expires_wall_s=times,
    expires_boot_s=times,
    boot_id=st.text(),
    reason=st.text(),
    author_uid=st.integers(0, 2**32),
)


def exact(value: object) -> object:
    """Pair each part with its type, because 1, 1.0, True and Fraction(1) compare equal."""
    if isinstance(value, dict):
        return sorted((repr(key), exact(part)) for key, part in value.items())
    if isinstance(value, frozenset):
        return sorted(map(repr, value))
    if isinstance(value, tuple):
        return [exact(part) for part in value]
    if dataclasses.is_dataclass(value):
        return type(value), [exact(getattr(value, field.name)) for field in dataclasses.fields(value)]
    return type(value), value


def _memory(folder: Path) -> AgentCheckpoints:
    return AgentCheckpoints(StateFolder(folder))


@given(last_goods)
def test_last_good_round_trips(value: LastGood) -> None:
    store = JsonStore()
    AgentCheckpoints(store).last_good.save(value)
    loaded = AgentCheckpoints(store).last_good.load()
    assert loaded == value
    assert exact(loaded) == exact(value)


@given(st.lists(overrides).map(tuple))
def test_overrides_round_trip(value: tuple[Override, ...]) -> None:
    store = JsonStore()
    AgentCheckpoints(store).overrides.save(value)
    loaded = AgentCheckpoints(store).overrides.load()
    assert loaded == value
    assert exact(loaded) == exact(value)


@given(st.lists(st.tuples(st.text(), st.text())).map(tuple))
def test_configuration_round_trips(value: tuple[tuple[str, str], ...]) -> None:
    store = JsonStore()
    AgentCheckpoints(store).configuration.save(value)
    assert AgentCheckpoints(store).configuration.load() == value


def test_absent_documents_load_as_empty_without_a_write(tmp_path: Path) -> None:
    memory = _memory(tmp_path)
    assert memory.last_good.load() == EMPTY_LAST_GOOD
    assert memory.overrides.load() == ()
    assert memory.configuration.load() == ()
    memory.last_good.save(EMPTY_LAST_GOOD)
    assert list(tmp_path.iterdir()) == []


def test_an_equal_value_with_another_set_order_is_not_rewritten(tmp_path: Path) -> None:
    path = tmp_path / "last-good.json"
    value = LastGood(policy=NodePolicy(source="file", invalid=frozenset(Level)))
    _memory(tmp_path).last_good.save(value)
    document = json.loads(path.read_bytes())
    document["document"]["policy"]["invalid"].reverse()
    path.write_text(json.dumps(document))
    inode = path.stat().st_ino
    _memory(tmp_path).last_good.save(value)
    assert path.stat().st_ino == inode


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        ([], "dictionary"),
        ({"limits": {"u": {"tx": [1]}}}, "limits.u.tx"),
        ({"totals": {"tx": None}}, "totals.rx"),
        ({"claims": {"up": {"l0": None, "l1": None, "l2": None}}}, "claims.up"),
    ],
)
def test_an_invalid_document_is_set_aside(tmp_path: Path, document: object, reason: str) -> None:
    folder = StateFolder(tmp_path)
    folder.save("last-good", document)
    assert AgentCheckpoints(folder).last_good.load() == EMPTY_LAST_GOOD
    assert [finding.code for finding in folder.findings] == ["state-set-aside"]
    assert reason in folder.findings[0].message


@pytest.mark.parametrize("end", ["NaN", "Infinity"])
def test_an_override_without_a_finite_expiry_is_rejected(tmp_path: Path, end: str) -> None:
    memory = _memory(tmp_path)
    memory.overrides.save(
        (Override(uid=PodUid("u"), expires_wall_s=12.5, expires_boot_s=77.25, boot_id="b"),)
    )
    path = tmp_path / "overrides.json"
    path.write_text(path.read_text().replace("12.5", end))
    assert memory.overrides.load() == ()


def test_a_percentage_keeps_its_exact_value(tmp_path: Path) -> None:
    third = LevelPolicy(guarantee=PerDirection(tx=Percent(Fraction(100, 3)), rx=Percent(30)))
    value = LastGood(policy=NodePolicy(source="nodeslo", levels=PerLevel(third, LevelPolicy(), third)))
    _memory(tmp_path).last_good.save(value)
    assert _memory(tmp_path).last_good.load() == value
