"""The daemon detects unshaped traffic from kernel counters, and `explain` shows the packet path."""

from __future__ import annotations

from typing import Any

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, workload
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from tests.system.direct_packets import send_direct_packets

pytestmark = pytest.mark.kernel("veth", "htb", "nft", "nft-fib", "nft-egress", "ifb", "clsact")

M = 1_000_000


def findings(status: dict[str, Any]) -> list[tuple[str, str]]:
    return [(finding["code"], finding["subject"]) for finding in status["backends"]["tc"]["findings"]]


def test_foreign_priority_rewrite_is_reported_and_explain_shows_path_counters() -> None:
    with Rig(pods=("web", "batch")) as rig:
        document = {
            "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
            "policy": {"enable": True},
            "workloads": [workload(rig, "web", Level.L0), workload(rig, "batch", Level.L2)],
        }
        daemon = Daemon(rig, document)
        daemon.start()
        traffic = Traffic(rig)
        try:
            address, device = rig.pod("web").address, rig.pod("web").link
            out, into = daemon.client.get("/v1/explain/workload:web")["paths"]
            assert (out["used"], into["used"], out["moved"]) == (False, False, None)
            assert out["steps"][:3] == ["workload", device, "nft tx4 | tx6"]
            assert into["steps"][2] == f"redirect at {device}"
            assert f"tx4 {address}" in out["claims"]
            traffic.udp("web", Datagrams(rate_bps=2 * M, payload=500, segments=1)).start()
            daemon.client.wait_until(
                "/v1/explain/workload:web",
                lambda response: response["paths"][0]["moved"]["sent_packets"] > 10,
            )
            assert findings(daemon.client.get("/v1/status")) == []
            rig.node.run(
                ["nft", "-f", "-"],
                text="add table inet other\n"
                "add chain inet other late { type filter hook postrouting priority 50; }\n"
                "add rule inet other late meta priority set 0:0\n",
            )
            status = daemon.client.wait_until("/v1/status", lambda response: len(findings(response)) == 2)
            assert findings(status) == [
                ("class-set-by-others", "rule 2 of chain late in table inet other"),
                ("claimed-unclassed", "pod web"),
            ]
            rig.node.call(send_direct_packets, rig.uplink)
            daemon.client.wait_until(
                "/v1/status", lambda response: ("direct-packets", rig.uplink) in findings(response)
            )
        finally:
            traffic.stop()
            daemon.stop()
        assert "netqos_watch" not in rig.node.run(["nft", "list", "tables"]).stdout
