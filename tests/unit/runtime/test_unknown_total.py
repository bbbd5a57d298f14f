"""A missing total is an error only on a node that enforces."""

from dataclasses import replace

from netqos.model.levels import PerDirection
from netqos.model.mode import ModeLabel
from tests.unit.runtime.fake_host import ON, Host


async def test_an_unknown_total_is_one_hint_while_observing_and_an_error_while_enforcing():
    agent = Host().start(replace(ON, bandwidth=PerDirection(tx=None, rx=None)))
    for mode, severities in (("observe", ["info"]), ("enforce", ["error", "error"]), ("observe", ["info"])):
        agent.inputs.mode_label.set(ModeLabel(mode))
        await agent.run()
        findings = agent.reconciler.findings()
        assert [finding.severity.value for finding in findings] == severities
        assert {finding.code for finding in findings} == {"total-unknown"}
        assert "node.bandwidth" in findings[0].hint
        assert agent.reconciler.is_ready
