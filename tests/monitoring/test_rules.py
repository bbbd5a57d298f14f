"""The rules under promtool, their runbooks, and the chart's copies of the plain files."""

from __future__ import annotations

import json
import subprocess

import pytest

from testbed.environment import ROOT
from testbed.manifests import RenderFailed, by_name, helm
from tests.monitoring.files import ALERTS, DASHBOARD, FAULTS, MONITORS, RULES, RULES_FILE
from tests.packaging.project_files import headings

EVERYTHING = {"podMonitor": True, "rules": True, "dashboard": True, "throttlingAlert": True}


def run_promtool(promtool, folder, series, **checks):
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": inputs, **checks}
    order = [group["name"] for group in RULES["groups"]]
    file = folder / "test.json"
    file.write_text(json.dumps({"rule_files": [str(RULES_FILE)], "group_eval_order": order, "tests": [test]}))
    done = subprocess.run([promtool, "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("fault", FAULTS, ids=[f"{fault['alert']}-{fault['fires']}" for fault in FAULTS])
def test_alert_fires_on_its_fault(fault, promtool, tmp_path):
    name, rule = fault["alert"], ALERTS[fault["alert"]]
    alert = {
        "exp_labels": fault["labels"] | rule["labels"],
        "exp_annotations": rule["annotations"] | {"description": fault["description"]},
    }
    checks = [
        {"alertname": name, "eval_time": fault["silent"], "exp_alerts": []},
        {"alertname": name, "eval_time": fault["fires"], "exp_alerts": [alert]},
    ]
    run_promtool(promtool, tmp_path, fault["series"], alert_rule_test=checks)


def test_utilization_sums_the_levels_and_omits_an_unknown_capacity(promtool, tmp_path):
    series = {
        'netqos_level_sent_bytes_total{instance="a", direction="tx", level="L0"}': "0+600x10",
        'netqos_level_sent_bytes_total{instance="a", direction="tx", level="L1"}': "0+1200x10",
        'netqos_level_sent_bytes_total{instance="a", direction="rx", level="L1"}': "0+1200x10",
        'netqos_total_bits_per_second{instance="a", direction="tx", source="file"}': "960x10",
        'netqos_total_bits_per_second{instance="a", direction="rx", source="unknown"}': "0x10",
    }
    name = "instance_direction:netqos_utilization:ratio_rate5m"
    expected = [{"labels": name + '{instance="a", direction="tx"}', "value": 0.25}]
    checks = [{"expr": name, "eval_time": "10m", "exp_samples": expected}]
    run_promtool(promtool, tmp_path, series, promql_expr_test=checks)


def test_utilization_counts_the_headroom_as_used(promtool, tmp_path):
    series = {
        'netqos_level_sent_bytes_total{instance="a", direction="rx", level="L2"}': "0+6000x10",
        'netqos_headroom_bits_per_second{instance="a", direction="rx"}': "200x10",
        'netqos_total_bits_per_second{instance="a", direction="rx", source="file"}': "1000x10",
    }
    name = "instance_direction:netqos_utilization:ratio_rate5m"
    expected = [{"labels": name + '{instance="a", direction="rx"}', "value": 1}]
    checks = [{"expr": name, "eval_time": "10m", "exp_samples": expected}]
    run_promtool(promtool, tmp_path, series, promql_expr_test=checks)


def test_every_alert_has_a_fault_and_a_runbook():
    assert {fault["alert"] for fault in FAULTS} == set(ALERTS)
    for name, rule in ALERTS.items():
        assert rule["annotations"]["runbook_url"] == f"docs/alerts.md#{name.lower()}"
        assert name.lower() in headings(ROOT / "docs" / "alerts.md")


def test_chart_wraps_the_plain_files(renderer):
    values = {"monitoring": EVERYTHING | {"labels": {"release": "metrics"}}, "controller": {"enabled": True}}
    objects = by_name(helm(renderer, "qos", values))
    rules, dashboard = objects["PrometheusRule", "netqos"], objects["ConfigMap", "netqos-dashboard"]
    (down,) = (
        rule for rule in rules["spec"]["groups"][-1]["rules"] if rule["alert"] == "NetqosControllerDown"
    )
    assert down["expr"] == "absent(netqos_controller_leader == 1)"
    down["expr"] = ALERTS["NetqosControllerDown"]["expr"]
    assert rules["spec"] == RULES
    assert json.loads(dashboard["data"]["netqos.json"]) == DASHBOARD
    assert dashboard["metadata"]["labels"]["grafana_dashboard"] == "1"
    for plain, kind in zip(MONITORS, ("DaemonSet", "Deployment"), strict=True):
        name = plain["metadata"]["name"]
        monitor, pod = objects["PodMonitor", name], objects[kind, name]["spec"]["template"]
        assert monitor["spec"] == plain["spec"]
        assert monitor["metadata"]["namespace"] == "qos"
        assert monitor["metadata"]["labels"]["release"] == rules["metadata"]["labels"]["release"] == "metrics"
        assert plain["spec"]["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
        (endpoint,) = plain["spec"]["podMetricsEndpoints"]
        assert endpoint["port"] in [port["name"] for port in pod["spec"]["containers"][0]["ports"]]


def test_chart_sets_the_runbook_address_and_omits_disabled_alerts(renderer):
    page = "https://wiki.example.com/netqos?page=alerts&lang=en"
    monitoring = EVERYTHING | {"runbookUrl": page, "disabledAlerts": ["NetqosLongContention"]}
    del monitoring["throttlingAlert"]
    objects = by_name(helm(renderer, "qos", {"monitoring": monitoring}))
    rules = [
        rule for group in objects["PrometheusRule", "netqos"]["spec"]["groups"] for rule in group["rules"]
    ]
    assert {rule["alert"]: rule["annotations"]["runbook_url"] for rule in rules if "alert" in rule} == {
        name: f"{page}#{name.lower()}"
        for name in ALERTS
        if name not in {"NetqosLongContention", "NetqosPodThrottled"}
    }
    assert ("PodMonitor", "netqos-controller") not in objects


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"monitoring": {"podMonitor": True}, "metricsLocal": True}, "metricsLocal=false"),
        ({"monitoring": {"rules": True, "disabledAlerts": ["Typo"]}}, "allowed: NetqosGuaranteeMissed"),
    ],
)
def test_chart_refuses_settings_that_cannot_work(renderer, values, message):
    with pytest.raises(RenderFailed, match=message):
        helm(renderer, "qos", values)
