"""Agents and controllers of different releases understand each other's load reports."""

import json

from netqos.cli.kubectl.commands.status import from_lease
from netqos.cluster.model.documents import parse_time
from netqos.koordinator.load import decode_load, encode_load
from tests.compat.release import RELEASES, each_of


def stored(released):
    lease = json.loads((released.fixtures / "lease.json").read_text())
    return lease, lease["metadata"]["annotations"]["netqos.koordinator.sh/load"]


def restricted(document, model):
    """Drop the keys that `model` lacks, which a released reader ignores."""
    match model:
        case dict():
            return {key: restricted(document[key], value) for key, value in model.items()}
        case list():
            return [restricted(*pair) for pair in zip(document, model, strict=True)]
    return document


@each_of(RELEASES[1:])
def test_a_released_report_is_read_whole_and_written_with_the_same_keys(released):
    _, text = stored(released)
    assert restricted(json.loads(encode_load(decode_load(text))), json.loads(text)) == json.loads(text)


@each_of(RELEASES[1:])
def test_kubectl_netqos_shows_a_released_lease(released):
    lease, text = stored(released)
    row = from_lease(lease, parse_time(lease["spec"]["renewTime"]))
    assert row["egress"]["total_bps"] == 200_000_000
    assert row["egress"]["rates_bps"]["L0"] == json.loads(text)["egress"]["levels"]["l0"] > 0
