"""An agent that chooses its backend itself."""

from dataclasses import replace

from netqos.settings.values import Settings
from tests.unit.runtime.fake_host import ON

DEFAULT = replace(ON, backends=Settings().backends)


def codes(agent):
    return {finding.code for finding in agent.reconciler.findings() if "backend" in finding.code}
