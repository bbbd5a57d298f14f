"""The agent keeps its NodeSLO until the API server itself shows that the kind is gone."""

from __future__ import annotations

from testbed.apiserver.crds import install_crd
from testbed.faults.replies import Body, status
from testbed.waiting import wait_until
from tests.kube.bare import remove_crd

NOT_FOUND = Body(content=b"404 page not found\n", status=404, headers={"Content-Type": "text/plain"})
PAGE = Body(content=b"<html>Sign in</html>\n", headers={"Content-Type": "text/html"})
FAULTS = (
    {"": NOT_FOUND},
    {"": status(404)},
    {"": PAGE},
    {"/nodeslos": NOT_FOUND},
    {"/slo.koordinator.sh": NOT_FOUND},
    {"/nodeslos": NOT_FOUND, "": PAGE},
    {"/nodeslos": NOT_FOUND, "": Body(content=b'{"groups": [], "resources": []}')},
)


def test_a_proxys_answers_keep_the_nodeslo_and_a_deleted_crd_ends_it(
    bare_apiserver, bare_kube, follow, make_proxy
):
    install_crd(bare_kube.api)
    bare_kube.create_slo({"networkQOSStrategy": {"enable": True}})
    proxy = make_proxy(bare_apiserver)
    followed = follow(bare_apiserver, bare_kube.node, proxy=proxy).ready()

    def requests():
        return sum(request.path.endswith("/nodeslos") for request in proxy.requests)

    def break_path(fault):
        for path, reply in fault.items():
            proxy.answer(reply, path=path)
        proxy.reset()
        before = requests()
        wait_until(lambda: followed.slo is None or requests() >= before + 2)

    for number, fault in enumerate(FAULTS, start=1):
        bare_kube.patch_slo({"systemStrategy": {"totalNetworkBandwidth": f"{number}G"}})
        wait_until(lambda number=number: followed.slo and followed.slo.total.tx == number * 10**9)
        policy = followed.slo
        break_path(fault)
        assert followed.slo == policy, fault
        proxy.clear()

    break_path(FAULTS[0])
    remove_crd(bare_kube.api)
    proxy.clear()
    wait_until(
        lambda: (
            followed.slo is None and "nodeslo-kind-missing" in [finding.code for finding in followed.findings]
        )
    )
