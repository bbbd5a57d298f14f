"""A real agent says how often its link was full and who filled it, in both modes."""

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import netqosctl, running, workload
from netqos.rig.node import Rig
from netqos.rig.processes import run_tool
from netqos.rig.traffic import Traffic
from testbed.waiting import wait_until

pytestmark = [pytest.mark.kernel("veth", "htb", "ifb", "nft"), pytest.mark.serial]

LEVELS = {"service": Level.L1, "job": Level.L2}


@pytest.mark.parametrize(
    ("mode", "backend", "key"),
    [
        pytest.param("observe", "tc", "rx", marks=pytest.mark.real_clock),  # nothing limits its traffic
        ("enforce", "tc", "rx"),
        ("enforce", "tc", "tx"),
        pytest.param("enforce", "ebpf", "rx", marks=pytest.mark.kernel("bpf")),
    ],
)
def test_status_names_the_job_that_fills_the_link(mode, backend, key):
    with Rig(tuple(LEVELS)) as rig, backend_sections(backend) as sections, Traffic(rig) as traffic:
        document = {
            "node": {"mode": mode, "bandwidth": {"tx": "20M", "rx": "20M"}},
            "policy": {"enable": True},
            "workloads": [workload(rig, name, level) for name, level in LEVELS.items()],
            **sections,
        }
        with running(rig, document) as daemon:

            def full():
                return daemon.client.get("/v1/status")["directions"][key]["recently_full"]

            wait_until(full)
            assert (full()["full_share"], full()["users"]) == (0, [])
            traffic.tcp("job", streams=4, towards_pod=key == "rx").start()
            wait_until(lambda: full()["full_share"] > 0.5 and full()["users"])
            assert "filled by job (L2)" in " ".join(run_tool(netqosctl(daemon, ["status"])).stdout.split())
            assert (daemon.client.get("/v1/status")["observation"] is None) == (mode == "enforce")
