"""Helpers that submit objects and return what the user would see."""

from __future__ import annotations

import json

from testbed.apiserver.client import ApiError

LEVEL = "koordinator.sh/net-qos-class"
CLASS = "koordinator.sh/qosClass"
EGRESS = "koordinator.sh/egress-bandwidth"
INGRESS = "koordinator.sh/ingress-bandwidth"
RULES = "koordinator.sh/qos-config"
PROTECTED = "netqos.koordinator.sh/protected"
PROJECT = "netqos.koordinator.sh/project"
HEAVY = "netqos.koordinator.sh/heavy"
EGRESS_MBPS = "netqos.koordinator.sh/egress-mbps"
INGRESS_MBPS = "netqos.koordinator.sh/ingress-mbps"


def refusal_if_any(call, *arguments, **query):
    """Return the status and message with which the API server refuses a call, or an empty string if it succeeds."""
    try:
        call(*arguments, **query)
    except ApiError as problem:
        return f"{problem.status} {problem.body['message']}"
    return ""


def rule(level, port="443"):
    """Build the annotation of one egress rule with a qos-class."""
    item = {"matchs": [{"type": "port", "expr": port}], "actions": [{"action": "qos-class", "value": level}]}
    return {RULES: json.dumps({"egress": [item]})}


def toleration(value):
    return {"key": PROTECTED, "operator": "Equal", "value": value, "effect": "NoSchedule"}


def annotated(annotations):
    return {"metadata": {"annotations": annotations}}
