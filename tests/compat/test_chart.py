"""The chart takes the values of every released chart."""

import shutil
import subprocess

import pytest
import yaml

from testbed.manifests import CHART
from tests.compat.interface import chart_values
from tests.compat.release import RELEASES, each_of


@pytest.mark.extended
@each_of(RELEASES)
def test_the_chart_renders_with_released_values_in_place_of_its_own(released, renderer, tmp_path):
    """`helm upgrade --reuse-values` does this, so a template cannot rely on the default of a newer value."""
    chart = shutil.copytree(CHART, tmp_path / "netqos")
    shutil.copy(released.fixtures / "values.yaml", chart)
    switches = ("controller.enabled", "controller.expander.enabled", "monitoring.rules", "ebpf", "openshift")
    keys = set(chart_values(yaml.safe_load((released.fixtures / "values.yaml").read_text())))
    enabled = [f"--set={key}=true" for key in switches if f"value {key}" in keys]
    command = [renderer / "helm", "template", "netqos", chart, "--kube-version=1.30.0", *enabled]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "kind: DaemonSet" in done.stdout
    assert ("kind: Deployment" in done.stdout) == ("value controller.enabled" in keys)
    assert [line for line in done.stdout.splitlines() if "<nil>" in line or line.endswith(("=", '="'))] == []
