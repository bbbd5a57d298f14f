from __future__ import annotations

from pathlib import Path

import pytest

from netqos.model.inputs import Toggle
from netqos.settings.values import KubernetesSettings, Settings
from netqos.sources.environment import is_in_cluster, resolve_kubernetes_auto


def test_pod_is_detected_by_environment_or_service_account(tmp_path: Path) -> None:
    assert not is_in_cluster({}, tmp_path)
    assert not is_in_cluster({"KUBERNETES_SERVICE_HOST": ""}, tmp_path)
    assert is_in_cluster({"KUBERNETES_SERVICE_HOST": "10.0.0.1"}, tmp_path)
    (tmp_path / "token").write_text("x")
    assert is_in_cluster({}, tmp_path)


@pytest.mark.parametrize(
    ("requested", "in_cluster", "enable"),
    [
        (Toggle.AUTO, True, Toggle.ON),
        (Toggle.AUTO, False, Toggle.OFF),
        (Toggle.ON, False, Toggle.ON),
        (Toggle.OFF, True, Toggle.OFF),
    ],
)
def test_auto_is_resolved(requested: Toggle, in_cluster: bool, enable: Toggle) -> None:
    settings = Settings(kubernetes=KubernetesSettings(enable=requested, annotations=False))
    assert resolve_kubernetes_auto(settings, in_cluster=in_cluster).kubernetes == KubernetesSettings(
        enable=enable, annotations=False
    )
