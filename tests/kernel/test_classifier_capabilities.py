"""The BPF classifier is used, or reported as missing, with the capabilities that real installs have."""

from __future__ import annotations

from pathlib import Path

import pytest

from netqos.linux.traffic_control import tc_requests
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document
from netqos.rig.node import Rig
from netqos_tc.kernel.tc import bpf_classifier
from netqos_tc.model.specs import RedirectSpec
from testbed.namespaces.tc_node import shaped_node

pytestmark = [
    pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "ifb", "clsact", "cls-bpf"),
    pytest.mark.skipif(
        "4294967295" not in Path("/proc/self/uid_map").read_text(encoding="ascii")
        or not bpf_classifier.loadable()[1],
        reason="needs CAP_BPF in the initial user namespace and Linux 5.12",
    ),
]


class RestrictedDaemon(Daemon):
    """A daemon without CAP_SYS_ADMIN, which therefore cannot create a network namespace for its probes."""

    capabilities = ""

    @property
    def command(self) -> list[str]:
        return ["setpriv", f"--bounding-set=-all,{self.capabilities}", *super().command]


def test_the_classifier_follows_cap_bpf_over_a_restart() -> None:
    with Rig(pods=("web",)) as rig:
        daemon = RestrictedDaemon(rig, document(rig, {"web": Level.L1}))
        for extra, kind, reported in (("", "u32", {"no-program"}), (",+bpf", "bpf", set())):
            daemon.capabilities = f"+net_admin,+dac_read_search{extra}"
            status = daemon.start()
            daemon.stop()

            assert {finding["code"] for finding in status["backends"]["tc"]["findings"]} & {
                "no-program",
                "no-fail-open",
            } == reported
            filters = rig.node.run(["tc", "filter", "show", "dev", rig.pod("web").link, "egress"]).stdout
            assert {line.split()[5] for line in filters.splitlines() if line.startswith("filter")} == {kind}


async def test_a_kernel_that_refuses_cls_bpf_gets_u32_and_a_finding(monkeypatch) -> None:
    encode = tc_requests.request
    with shaped_node("web") as node:
        with node.rig.node.entered():
            await node.backend.probe()
        # The kernel refuses an unknown kind exactly as it refuses "bpf" without CONFIG_NET_CLS_BPF.
        monkeypatch.setattr(
            tc_requests,
            "request",
            lambda *args, kind=None, **fields: encode(
                *args, kind="absent" if kind == "bpf" else kind, **fields
            ),
        )
        node.desired = node.both(node.pod("web"))
        assert not (await node.repair()).ok
        assert (await node.repair()).ok

        observed = await node.backend.observe()
        (redirect,) = (spec for spec in observed.specs.values() if isinstance(spec, RedirectSpec))
        assert (redirect.uses_bpf_classifier, redirect.owns_hook) == (False, True)
        plan = node.backend.plan(node.desired, observed)
        assert (plan.operations, [finding.code for finding in plan.findings]) == ((), ["no-program"])
