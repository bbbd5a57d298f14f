"""A report with a bundle, from a real daemon under traffic."""

import html
import re
import subprocess
import sys
from pathlib import Path

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import document, netqosctl, replace_text, running
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from testbed.waiting import wait_until

pytestmark = [pytest.mark.kernel("htb", "nft")]


def offline_bundle(config):
    command = [Path(sys.executable).with_name("netqosctl"), "report", "-", "--bundle", "--config", config]
    return subprocess.run(
        [*command, "--socket", f"{config}.sock"], capture_output=True, text=True, check=True
    )


def bundle(rig, daemon):
    command = netqosctl(daemon, ["report", "-", "--bundle", "--config", str(daemon.paths.config)])
    process = rig.node.popen(command, stdout=subprocess.PIPE, own_sysfs=True)
    page = process.communicate(timeout=120)[0].decode()
    assert process.returncode == 0
    return html.unescape(page)


def test_a_bundle_prints_the_errors_of_a_configuration_and_keeps_their_positions(tmp_path):
    config = tmp_path / "netqos.yaml"
    config.write_text("node:\n  bandwidth: {tx: SECRET\n    }\nwrong: [\n")
    syntax = offline_bundle(config)
    assert ("invalid YAML" in syntax.stderr, "SECRET" in syntax.stdout) == (True, False)
    config.write_text("node:\n  bandwidth: {tx: 10X}\npolcy: {}\n")
    values = offline_bundle(config)
    assert '"10X" is not a quantity' in values.stderr
    assert "is invalid at netqos.yaml:2:19, netqos.yaml:3:1" in " ".join(values.stdout.split())
    assert "not a quantity" not in values.stdout
    assert f"left out: {tmp_path}: is a folder" in offline_bundle(tmp_path).stdout


def test_a_bundle_has_the_nodes_state_but_no_credentials(tmp_path):
    kubeconfig = tmp_path / "kubeconfig"
    kubeconfig.write_text("users: [{name: a, user: {token: SECRET-of-kubeconfig}}]")
    with Rig(pods=("batch",)) as rig, Traffic(rig) as traffic:
        rig.node.run(["nft", 'add table inet other { comment "SECRET-of-firewall"; }'])
        more = {
            "node": {"bandwidth": {"tx": "20M", "rx": "20M"}},
            "kubernetes": {"enable": False, "kubeconfig": str(kubeconfig)},
        }
        with running(rig, document(rig, {"batch": Level.L2}, **more)) as daemon:
            traffic.tcp("batch").start()
            wait_until(
                lambda: (
                    sum(point["rates_bps"]["L2"] > 5e6 for point in daemon.client.get("/v1/rates")["points"])
                    > 2
                )
            )
            replace_text(daemon.paths.config, f"# SECRET-of-comment\n{daemon.paths.config.read_text()}")
            page = bundle(rig, daemon)
            assert re.search(r"<td>batch</td><td>L2</td>\s*<td[^>]*>[\d.]+ Mbit/s", page)
            expected = (
                "<h2>egress up0",
                "tx: 20M",
                "class htb 4e51:12",
                "table inet netqos",
                "backend tc",
            )
            assert ([fragment for fragment in expected if fragment not in page], "SECRET" in page) == (
                [],
                False,
            )

            daemon.stop()
            daemon.paths.config.write_text("node: {bandwidth: SECRET-misplaced")
            page = bundle(rig, daemon)
            assert ("not reachable" in page, "class htb 4e51:12" in page, "SECRET" in page) == (
                True,
                True,
                False,
            )
