"""Merging the NodeSLO's policy over the file's."""

from __future__ import annotations

import pytest

from netqos.engine.node.policy import chosen_backends, merge_policies
from netqos.model.inputs import LevelPolicy, NodePolicy, Percent
from netqos.model.levels import Level, PerDirection, PerLevel
from netqos.settings.values import Settings
from tests.unit.engine.given import FILE_OFF, FILE_ON, M, level, policy, slo

ON, OFF, SILENT = LevelPolicy(enabled=True), LevelPolicy(enabled=False), LevelPolicy()


def merged_policy(file: NodePolicy, requested: NodePolicy | None = None) -> NodePolicy:
    return merge_policies(Settings(policy=file), requested)


def switches(merged: NodePolicy) -> tuple[object, ...]:
    return (merged.enabled, *(level_policy.enabled for level_policy in merged.levels))


@pytest.mark.parametrize(
    ("file", "requested", "expected"),
    [
        pytest.param(FILE_OFF, None, (False, False, False, False), id="off by default"),
        pytest.param(FILE_ON, None, (True, True, True, True), id="the file's switch"),
        pytest.param(
            NodePolicy(source="file", enabled=True),
            None,
            (True, True, True, True),
            id="a switch and no class",
        ),
        pytest.param(FILE_OFF, slo(), (False, False, False, False), id="a NodeSLO that says nothing"),
        pytest.param(FILE_ON, slo(), (True, True, True, True), id="a NodeSLO that says nothing, file on"),
        pytest.param(
            FILE_OFF,
            slo(l1=ON, enabled=True),
            (True, False, True, False),
            id="one class is on, the others absent",
        ),
        pytest.param(FILE_OFF, slo(l1=ON), (True, False, True, False), id="a class is a switch"),
        pytest.param(FILE_ON, slo(l1=OFF), (False, True, False, True), id="a NodeSLO that only switches off"),
        pytest.param(
            FILE_ON,
            slo(l1=ON, l2=OFF, enabled=True),
            (True, True, True, False),
            id="class by class over the file",
        ),
        pytest.param(
            policy(OFF, OFF, OFF, enabled=False),
            slo(ON, ON, ON, enabled=True),
            (True, True, True, True),
            id="a proposal over a file that is off",
        ),
        pytest.param(
            FILE_ON,
            slo(OFF, OFF, OFF, enabled=False),
            (False, False, False, False),
            id="a proposal that is off",
        ),
        pytest.param(
            FILE_OFF,
            slo(enabled=True, invalid=frozenset({Level.L1})),
            (True, False, False, False),
            id="the only class that is on is invalid",
        ),
    ],
)
def test_which_levels_are_enabled(
    file: NodePolicy, requested: NodePolicy | None, expected: tuple[bool, ...]
) -> None:
    assert switches(merged_policy(file, requested)) == expected


@pytest.mark.parametrize(
    ("requested", "last_on", "expected"),
    [
        (slo(invalid=frozenset(Level)), {Level.L1}, True),
        (slo(invalid=frozenset(Level)), set(), False),
        (slo(l2=OFF, invalid=frozenset({Level.L1})), {Level.L1}, True),
        (slo(l2=OFF, invalid=frozenset({Level.L1})), {Level.L2}, False),
        (slo(OFF, OFF, OFF, enabled=False, invalid=frozenset({Level.L1})), {Level.L1}, False),
    ],
)
def test_an_unparsable_enable_keeps_its_last_value(
    requested: NodePolicy, last_on: set[Level], expected: bool
) -> None:
    merged = merge_policies(Settings(policy=FILE_OFF), requested, last_on=frozenset(last_on))
    assert merged.enabled is expected


def test_each_nodeslo_field_overrides_the_same_file_field() -> None:
    file = policy(
        l1=level(guarantee=(Percent(20), Percent(21)), ceiling=(Percent(80), None)),
        l2=level(guarantee=Percent(10)),
        total=PerDirection(tx=500 * M, rx=None),
    )
    requested = slo(
        l1=level(guarantee=(300 * M, None), ceiling=(None, 700 * M)),
        enabled=True,
        total=PerDirection(tx=None, rx=90 * M),
    )
    assert merged_policy(file, requested) == NodePolicy(
        source="nodeslo",
        enabled=True,
        total=PerDirection(tx=500 * M, rx=90 * M),
        levels=PerLevel(
            ON,
            level(guarantee=(300 * M, Percent(21)), ceiling=(Percent(80), 700 * M)),
            level(guarantee=Percent(10)),
        ),
        backends=("auto",),
    )


def test_the_nodeslo_replaces_a_class_that_is_invalid_in_the_file() -> None:
    file = policy(invalid=frozenset({Level.L1, Level.L2}))
    assert merged_policy(file, slo(l1=ON)).invalid == {Level.L2}
    assert merged_policy(file, slo(l1=ON, invalid=frozenset({Level.L0}))).invalid == {Level.L0, Level.L2}
    assert merged_policy(file).invalid == {Level.L1, Level.L2}


@pytest.mark.parametrize(
    ("of_slo", "of_shape", "expected"),
    [
        (None, None, ("tc", "terway")),
        (("terway",), None, ("terway",)),
        (None, ("terway",), ("terway",)),
        (("tc",), ("terway",), ("tc",)),
    ],
)
def test_the_nodeslo_overrides_the_backends_of_the_file(
    of_slo: tuple[str, ...] | None, of_shape: tuple[str, ...] | None, expected: tuple[str, ...]
) -> None:
    settings = Settings(policy=policy(backends=of_shape), backends=("tc", "terway"))
    assert chosen_backends(settings, slo(backends=of_slo)) == expected
