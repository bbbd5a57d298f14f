"""kube-churn: the daemon's memory while pods are replaced and their limits change for an hour."""

import time

from bench.cost import resident_mib
from bench.figures import Figure, at_most
from bench.kubenode import EGRESS, following_node
from bench.options import say
from netqos.rig.analysis import median

PODS = 500
LIVE_CHURN_PODS = 20
STEP_S = 1.0


def kube_churn(options):
    """Beside 500 steady pods, create one pod, change one and delete one every second."""
    minutes = options.minutes or 60
    samples_mib = []
    with following_node(PODS) as node:
        start_s = time.monotonic()
        for step in range(int(minutes * 60 / STEP_S)):
            _replace_one_pod(node.kube, step)
            samples_mib.append(resident_mib(node.daemon.pid))
            if step % 300 == 0:
                say(f"kube-churn: minute {step * STEP_S / 60:.0f}, {samples_mib[-1]:.1f} MiB")
            time.sleep(max(0.0, start_s + (step + 1) * STEP_S - time.monotonic()))
        node.daemon.check()
    # The loop's history and the address caches fill in the first half hour, so growth is measured after it.
    quarter = len(samples_mib) // 4
    growth_mib = median(samples_mib[-quarter:]) - median(samples_mib[-2 * quarter : -quarter])
    return [
        _figure(f"highest RSS in {minutes} min", max(samples_mib), at_most(120)),
        _figure("RSS growth from the third quarter to the last", growth_mib, at_most(1)),
    ]


def _replace_one_pod(kube, step):
    address = f"10.89.{step >> 8 & 255}.{step & 255}"
    kube.create_pod(f"churn-{step}", ips=[address], annotations={EGRESS: "20M"})
    if step:
        kube.annotate_pod(f"churn-{step - 1}", {EGRESS: f"{30 + step % 500}M"})
    if step >= LIVE_CHURN_PODS:
        kube.remove_pod(f"churn-{step - LIVE_CHURN_PODS}")


def _figure(what, mib, target):
    return Figure(bench="kube-churn", what=what, unit="MiB", runs=(mib,), target=target)
