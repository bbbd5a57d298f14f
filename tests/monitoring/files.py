"""The files of daemonset/monitoring, and the faults that their alerts must detect."""

from __future__ import annotations

import json
from pathlib import Path

import yaml

from testbed.environment import ROOT

FOLDER = ROOT / "daemonset" / "monitoring"
RULES_FILE = FOLDER / "rules.yaml"
RULES = yaml.safe_load(RULES_FILE.read_text(encoding="utf-8"))
ALERTS = {rule["alert"]: rule for group in RULES["groups"] for rule in group["rules"] if "alert" in rule}
RECORDS = [rule["record"] for group in RULES["groups"] for rule in group["rules"] if "record" in rule]
MONITORS = list(yaml.safe_load_all((FOLDER / "podmonitors.yaml").read_text(encoding="utf-8")))
DASHBOARD = json.loads((FOLDER / "dashboard.json").read_text(encoding="utf-8"))
FAULTS = yaml.safe_load(Path(__file__).with_name("faults.yaml").read_text(encoding="utf-8"))
