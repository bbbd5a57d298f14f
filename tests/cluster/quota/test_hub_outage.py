"""A member whose path to the hub breaks, or whose account the hub refuses. One API server plays both parts."""

from __future__ import annotations

import json
import os
import time

from netqos.cli.kubectl.main import main
from netqos.cluster.model.documents import parse_time
from testbed.apiserver.launch import write_kubeconfig
from testbed.cluster.objects import pod
from testbed.cluster.observing import metric
from testbed.cluster.quotas import becomes, tenant
from testbed.conda.programs import program
from testbed.faults.replies import Body, status
from testbed.waiting import wait_until
from tests.cluster.admission.calls import EGRESS, LEVEL, annotated, refusal_if_any
from tests.cluster.quota.sequences import KINDS, requesting, workload


def test_a_member_keeps_its_view_and_reports_the_outage(
    *, own_controllers, objects, make_proxy, tmp_path, monkeypatch, capsys
):
    plane, api, started_s = objects.plane, objects.api, time.time()
    proxy, team = make_proxy(plane.server), tenant(objects, {"egress": "1G"})
    objects.project("default")
    unlabelled = KINDS["Pod"].path(namespace=objects.namespace())
    hub = write_kubeconfig(tmp_path / "hub", proxy.url, proxy.ca_file, token=api.token)
    (replica,) = own_controllers.start(
        f"--hub-kubeconfig={hub}", "--cluster-name=default", "--placement=autoscaled", replicas=1
    ).replicas
    api.create(KINDS["ReplicaSet"].path(namespace=team.namespace), workload("ReplicaSet", "web", 2, 100))
    team.wait_charged("200M")

    def health():
        return [
            metric(replica, "watch_healthy", resource=name)
            for name in ("networkprojects", "networkquotas", "pods")
        ]

    def has_event(words):
        events = api.get("/api/v1/events", fieldSelector="reason=HubUnavailable")["items"]
        return any(words in event["message"] for event in events)

    becomes(health, [1, 1, 1])
    proxy.answer(status(401), watch=False)  # as on a real server, the open watches go on
    wait_until(lambda: has_event("401"))
    assert health() == [0, 0, 1]

    proxy.clear()
    proxy.answer(Body(content=b"404 page not found\n", status=404))
    proxy.reset()
    plane.start_manager()
    wait_until(lambda: has_event("404") and len(objects.pods(team.namespace)) == 2)
    assert "does not grant" in refusal_if_any(api.create, unlabelled, pod("web", annotations={LEVEL: "l0"}))
    assert health() == [0, 0, 1]
    proxy.clear()
    becomes(health, [1, 1, 1])

    monkeypatch.setenv("PATH", str(program("kubectl").parent), prepend=os.pathsep)
    command = ["quota", team.quota, f"--kubeconfig={plane.kubeconfig}"]
    assert main([*command, "-o", "json"]) == 0
    (member,) = json.loads(capsys.readouterr().out)["members"]
    assert (member["name"], parse_time(member["reported_at"]) >= int(started_s)) == ("default", True)
    assert main(command) == 0
    assert "cluster default last reported at 2" in "".join(capsys.readouterr())

    # The report also tells the plugin the placement mode, in which a lowered pod is charged its request.
    api.create(team.pods, pod("lowered", egress="300M", **requesting(300)))
    api.patch(f"{team.pods}/lowered", annotated({EGRESS: "1M"}))
    assert main([*command, "--workloads", "--no-headers"]) == 0
    assert capsys.readouterr().out.split()[1:3] == ["pod/lowered", "300M"]
