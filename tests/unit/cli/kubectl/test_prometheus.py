"""The hint for a Service proxy that does not answer."""

from types import SimpleNamespace

import pytest

from netqos.cli.client import Problem, Unreachable
from netqos.cli.kubectl.commands.recommend.prometheus import Prometheus


@pytest.mark.parametrize(
    "problem",
    [
        Unreachable("no response within 135s from the cluster"),
        Problem("Error from server (ServiceUnavailable): dial tcp 10.0.1.7:9090: i/o timeout"),
    ],
)
def test_a_timeout_names_port_forward(problem):
    def raw(*_arguments, **_options):
        raise problem

    with pytest.raises(type(problem)) as raised:
        Prometheus(SimpleNamespace(raw=raw), "monitoring/metrics:web").query("up")
    assert "kubectl -n monitoring port-forward service/metrics 9090:web" in raised.value.hint
