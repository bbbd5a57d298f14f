"""Which addresses belong to tenants' pods."""

from netqos.cluster.model.records import parse_pod
from netqos.cluster.state.context import create_context
from netqos.cluster.state.options import Options
from netqos.settings.values import Settings


def pod(namespace, *addresses, **spec):
    status = {"podIPs": [{"ip": address} for address in addresses]}
    return parse_pod(
        {"metadata": {"name": "a", "namespace": namespace}, "spec": spec, "status": status}, Settings()
    )


def test_an_address_is_a_tenants_unless_a_node_or_a_trusted_pod_has_it_too():
    context = create_context(Options(proxy_namespaces=frozenset({"tunnel"})), Settings())
    pods = {
        "tenant": pod("shop", "10.0.0.1", "fd00::1"),
        "host": pod("shop", "10.0.0.2", hostNetwork=True),
        "exempt": pod("kube-system", "10.0.0.3"),
        "proxy": pod("tunnel", "10.0.0.4"),
        "outdated": pod("shop", "10.0.0.4"),
    }
    context.view.pods.replace(pods)
    addresses = [
        "",
        "10.0.0.9",
        *(address for listed_pod in pods.values() for address in listed_pod.addresses),
    ]
    assert list(filter(context.senders.is_tenant, addresses)) == ["10.0.0.1", "fd00::1"]


def test_a_pod_that_has_ended_loses_its_reservations_but_its_address_may_call_again():
    context = create_context(Options(), Settings())
    context.view.pods.put("deleted", pod("shop", "10.0.0.1"))
    context.view.pods.put("deleted", None)
    context.senders.note_ended(pod("shop", "10.0.0.2"))
    for address in ("10.0.0.1", "10.0.0.2"):
        assert (context.senders.is_tenant(address), context.senders.was_tenant(address)) == (False, True)
    context.view.pods.put("proxy", pod("kube-system", "10.0.0.1"))
    assert not context.senders.was_tenant("10.0.0.1")
