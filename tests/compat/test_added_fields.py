"""Commands work without the fields of the status API that the latest release lacks.

The sample agent has every kind of item. Its responses are cut down to the keys in the release's interface, so a field
is covered from the day on which it is added.
"""

import json
from functools import partial

import pytest

from netqos.cli.arguments import COMMANDS
from netqos.cli.commands import pods
from netqos.cli.kubectl.commands.status import from_agent
from netqos.status.schema import base
from tests.compat import clients
from tests.compat.release import offered_interface
from tests.unit.cli.daemon import running
from tests.unit.status.sample import SampleAgent

CHECKED_WITH_THE_REAL_DAEMONS = {"record", "report", "doctor"}
WITHOUT_A_DAEMON = {"replay", "simulate", "slo", "init", "cleanup", "completion", "demo"}
LINES = (*clients.READING, "limit {pod} --egress 10M --for 5m", "limits --delete {overridden}")


@pytest.fixture
def netqosctl(monkeypatch, capsys):
    keys = set(offered_interface())

    def released_fields(model):
        name = type(model).__name__
        return {key: getattr(model, key) for key in model.__slots__ if f"json {name}.{key}" in keys}

    monkeypatch.setattr(base._ENCODER, "default", released_fields)
    monkeypatch.setattr(pods, "MEASURE_S", 0)
    with running(SampleAgent()) as socket:
        yield partial(clients.netqosctl, socket, capsys)


@pytest.mark.parametrize("line", LINES)
def test_a_command_works_without_the_newer_fields(netqosctl, line):
    overridden = json.loads(netqosctl("limits --json")[1])["overrides"][0]["uid"]
    code, out = netqosctl(line.format(pod="batch/crunch", overridden=overridden))
    assert (code, bool(out)) == (0, True), out


def test_json_output_invents_no_field_and_kubectl_netqos_reads_it(netqosctl):
    text = netqosctl("status --json")[1]
    level = json.loads(text)["directions"]["tx"]["levels"]["L0"]
    assert {f"json LevelWire.{key}" for key in level} <= set(offered_interface())
    assert from_agent(json.loads(text))["egress"]["total_bps"] > 0


def test_every_command_that_asks_the_daemon_is_checked():
    checked = {line.split()[0] for line in LINES} | CHECKED_WITH_THE_REAL_DAEMONS
    assert {command.name for command in COMMANDS} - WITHOUT_A_DAEMON == checked
