"""`auto` in every position where a total can be set."""

from __future__ import annotations

import pytest

from netqos.model.ids import IfName
from netqos.model.levels import PerDirection
from netqos.parsing.issues import InvalidConfiguration
from netqos.settings.loader import parse_documents
from netqos.settings.values import ConfiguredUplink, Settings

NO, YES = PerDirection(tx=False, rx=False), PerDirection(tx=True, rx=True)
TX, RX = PerDirection(tx=True, rx=False), PerDirection(tx=False, rx=True)
G = 10**9


def read(*texts: str) -> Settings:
    return parse_documents([(f"{place}.yaml", text) for place, text in enumerate(texts)])


@pytest.mark.parametrize(
    ("text", "follows", "bandwidth"),
    [
        ("10G", NO, PerDirection(tx=10 * G, rx=10 * G)),
        ("10 Gbit/s", NO, PerDirection(tx=10 * G, rx=10 * G)),
        ("1000000000", NO, PerDirection(tx=G, rx=G)),
        ("auto", YES, PerDirection(tx=None, rx=None)),
        ("AUTO 10G", YES, PerDirection(tx=10 * G, rx=10 * G)),
        ("{tx: auto, rx: 10G}", TX, PerDirection(tx=None, rx=10 * G)),
        ("{tx: 5G, rx: auto 10G}", RX, PerDirection(tx=5 * G, rx=10 * G)),
        ("{rx: auto}", RX, PerDirection(tx=None, rx=None)),
        ("{tx: 5G}", NO, PerDirection(tx=5 * G, rx=None)),
    ],
)
def test_auto_applies_to_one_or_both_directions_with_an_optional_start(
    text: str, follows: PerDirection[bool], bandwidth: PerDirection[int | None]
) -> None:
    settings = read(f"node: {{bandwidth: {text}}}")
    assert (settings.follows, settings.bandwidth) == (follows, bandwidth)


def test_auto_can_be_set_per_uplink() -> None:
    settings = read(
        "node: {uplinks: [eth0, {name: eth1, bandwidth: {tx: auto 2G}}, {name: eth2, bandwidth: auto}]}"
    )
    assert settings.uplinks == (
        ConfiguredUplink(name=IfName("eth0")),
        ConfiguredUplink(name=IfName("eth1"), bandwidth=PerDirection(tx=2 * G, rx=None), follows=TX),
        ConfiguredUplink(name=IfName("eth2"), follows=YES),
    )
    assert settings.follows == NO


@pytest.mark.parametrize(
    "node",
    [
        "{bandwidth: X}",
        "{uplinks: [{name: eth0, bandwidth: X}]}",
        "{pools: [{nodeSelector: {}, bandwidth: X}]}",
    ],
)
def test_one_value_sets_both_directions_of_every_total(node: str) -> None:
    def read_with(total: str) -> Settings:
        return read(f"node: {node.replace('X', total)}")

    assert read_with("10G") == read_with("{tx: 10G, rx: 10G}")
    assert len(read_with("20.000M").notices) == len(read_with("{tx: 20.000M}").notices) == 1


def test_a_later_file_can_turn_auto_off() -> None:
    settings = read("node: {bandwidth: auto}", "node: {bandwidth: {tx: 10G, rx: 20G}}")
    assert (settings.follows, settings.bandwidth) == (NO, PerDirection(tx=10 * G, rx=20 * G))


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("auto 1G 2G", 'node.bandwidth: "auto 1G 2G"; allowed: a quantity, auto, or auto and a quantity'),
        ("{tx: auto 1M}", "node.bandwidth.tx: 1M is too small for a total; allowed: 10M or more"),
        (
            "{tx: automatic}",
            'node.bandwidth.tx: "automatic"; allowed: a quantity, auto, or auto and a quantity',
        ),
        ("{tx: auto10G}", 'node.bandwidth.tx: "auto10G"; allowed: a quantity, auto, or auto and a quantity'),
        ("auto Auto", 'node.bandwidth: "auto Auto"; allowed: a quantity, auto, or auto and a quantity'),
        ("{rx: auto x}", 'node.bandwidth.rx: "x" is not a quantity'),
        ("5M", "node.bandwidth: 5M is too small for a total"),
        ("fast", 'node.bandwidth: "fast" is not a quantity'),
        ("[10G]", "or one value for both, such as 10G"),
        ("true", "node.bandwidth: true is not a map; allowed: a map of tx, rx, such as {tx: 10G, rx: 10G}"),
    ],
)
def test_an_invalid_total_is_reported_with_its_line(text: str, words: str) -> None:
    with pytest.raises(InvalidConfiguration) as reported:
        read(f"node:\n  bandwidth: {text}")
    (problem,) = reported.value.problems
    assert problem.startswith("0.yaml:2:")
    assert words in problem
