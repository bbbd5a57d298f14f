"""Build an AdmissionReview."""

from __future__ import annotations

from testbed.cluster.objects import pod

BAD = pod("web", egress="fast")


def review(**fields):
    resource = {"group": "", "version": "v1", "resource": "pods"}
    request = {"uid": "7", "operation": "CREATE", "resource": resource, "namespace": "plain", "object": BAD}
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request | fields}
