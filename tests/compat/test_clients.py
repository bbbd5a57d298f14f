"""Today's clients work with the latest release's real daemon and the netqosctl in its pod, and name an older one."""

from functools import partial

import pytest

from netqos.cli.client import StatusClient
from netqos.cli.doctor import daemon as doctor
from netqos.rig.daemon import Daemon
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from tests.compat import clients, release
from tests.compat.release import FIRST, LATEST, RELEASES, each_of

pytestmark = [pytest.mark.kernel("htb", "tbf", "nft", "ifb"), pytest.mark.timeout(240)]


def check_netqosctl(run, folder):
    code, out = run("limit web --egress 10M --for 5m --user alice --reason test")
    assert (code, "web: egress 10 Mbit/s for 5m" in out) == (0, True), out
    assert run("limit web --egress 1 --for 5m --user alice")[0] == 5
    assert "alice (self-reported): test" in run("limits")[1]
    for line in clients.READING:
        for form in ("", " --json"):
            code, out = run(line.format(pod="web") + form)
            assert (code, bool(out)) == (0, True), (line, out)
    assert run("history --overrides")[0] == 0
    assert run(f"record {folder}/loop.jsonl --for 0.3s")[0] == 0
    assert run(f"replay {folder}/loop.jsonl")[0] == 0
    assert run(f"report {folder}/page.html --since 2s")[0] == 0
    code, out = run("limits --delete web --user alice --reason done")
    assert (code, "web: override ended" in out) == (0, True), out


def check_kubectl_netqos(run):
    code, out = run("limit web --egress=20M --reason=test")
    assert (code, "egress 20 Mbit/s for 10m" in out) == (0, True), out
    expected = {
        "status": "n1 200M",
        "top": "web L0",
        "explain web": ": test",
        "explain web --all": "absent",
        "explain web -o yaml": "egress_bps: 20000000",
        "limit web --delete --reason=done": "shop/web: override ended",
    }
    for line, text in expected.items():
        code, out = run(line)
        assert (code, text in out) == (0, True), (line, out)


def test_every_command_works_with_the_latest_released_daemon(tmp_path, capsys):
    env = LATEST.unpack(tmp_path / "release")
    with Rig(pods=release.PODS) as rig, Traffic(rig) as traffic:
        daemon = Daemon(rig, release.configuration(rig))
        daemon.start(env=env)
        socket = daemon.paths.socket
        for pod in ("web", "batch"):
            traffic.tcp(pod).start()
        daemon.client.wait_until("/v1/history", lambda history: history["decisions"])
        check_netqosctl(partial(clients.netqosctl, socket, capsys), tmp_path)
        kubectl_netqos = partial(clients.kubectl_netqos, socket, capsys, uid="workload:web", env=env)
        check_kubectl_netqos(kubectl_netqos)
        assert daemon.client.get("/v1/overrides")["overrides"] == []
        assert [check.verdict.value for check in doctor.daemon(StatusClient(str(socket)))] == ["ok", "warn"]
        assert daemon.stop() == 0


@each_of([FIRST, RELEASES[-2]])
def test_a_command_works_with_an_older_daemon_or_says_that_it_is_too_old(released, tmp_path, capsys):
    env = released.unpack(tmp_path / "release")
    with Rig(pods=release.PODS) as rig:
        daemon = Daemon(rig, release.configuration(rig))
        daemon.start(env=env)
        netqosctl = partial(clients.netqosctl, daemon.paths.socket, capsys)
        kubectl_netqos = partial(
            clients.kubectl_netqos, daemon.paths.socket, capsys, uid="workload:web", env=env
        )
        results = [netqosctl(line.format(pod="web")) for line in clients.READING]
        results += map(kubectl_netqos, ("status", "top", "explain web"))
        assert [out for code, out in results if code and "too old" not in out] == []
        assert "too old" in netqosctl("status")[1] or released != FIRST
