from dataclasses import replace

import pytest

from netqos.backend import Capabilities
from netqos.model.completeness import Completeness
from netqos.model.inputs import NodePolicy
from netqos.runtime.backends.choice import choose
from netqos.runtime.backends.registry import REPROBE_S
from netqos.testing.fakes import FakeBackend
from tests.unit.runtime.backends.default_choice import DEFAULT, codes
from tests.unit.runtime.fake_host import NODE, ON, Host


async def started(host, pod_network="", settings=DEFAULT):
    agent = host.start(settings)
    agent.inputs.node.set(replace(NODE, pod_network=pod_network))
    await agent.run()
    return agent


def shaping(host):
    return {name for name, kernel in host.kernels.items() if kernel.things} - {"files"}


@pytest.mark.parametrize(
    ("pod_network", "broken", "expected", "findings"),
    [
        ("", set(), {"tc"}, set()),
        ("", {"ebpf"}, {"tc"}, set()),
        ("", {"tc"}, {"ebpf"}, set()),
        ("Cilium", set(), {"ebpf"}, set()),
        ("Cilium", {"ebpf"}, {"tc"}, {"backend-fallback"}),
        ("", {"tc", "ebpf"}, set(), {"backend-fallback", "no-backend"}),
    ],
)
async def test_the_default_follows_the_pod_network_and_the_probes(pod_network, broken, expected, findings):
    host = Host(broken=broken)
    agent = await started(host, pod_network)
    assert (shaping(host), codes(agent)) == (expected, findings)
    assert len(agent.reconciler.backend_set.runners) == 1
    assert agent.reconciler.is_ready


@pytest.mark.parametrize(("has_ebpf", "expected"), [(True, "ebpf"), (False, "tc")])
async def test_a_degraded_tc_is_the_second_choice(has_ebpf, expected):
    async def probe(name):
        return (
            Capabilities(available=True, degraded="no fib")
            if name == "tc"
            else Capabilities(available=has_ebpf)
        )

    assert (await choose(("terway", "auto"), "", probe)).names == ("terway", expected)


async def test_ebpf_is_not_loaded_until_the_pod_network_needs_it():
    host = Host()
    agent = await started(host)
    assert "ebpf" not in host.kernels
    agent.inputs.node.set(replace(NODE, pod_network="Cilium"))
    await agent.run()
    assert shaping(host) == {"ebpf"}


async def test_a_preferred_backend_is_tried_again_after_an_interval():
    host = Host(broken={"ebpf"})
    agent = await started(host, "Cilium")
    host.broken.clear()
    await agent.run()
    assert shaping(host) == {"tc"}
    host.clock.advance(REPROBE_S)
    await agent.run()
    assert (shaping(host), codes(agent)) == ({"ebpf"}, set())


async def test_a_nodeslo_overrides_auto():
    host = Host()
    agent = await started(host, "Cilium")
    agent.inputs.slo.set(NodePolicy(source="nodeslo", backends=("tc",)))
    await agent.run()
    assert (shaping(host), agent.reconciler.choice.setting) == ({"tc"}, "netQOSPolicy")


async def test_a_named_backend_is_not_replaced_even_if_it_cannot_run():
    host = Host(broken={"tc"})
    agent = await started(host, "Cilium", replace(ON, backends=("tc",)))
    assert (shaping(host), codes(agent), agent.reconciler.choice.setting) == (
        set(),
        {"no-backend"},
        "backends",
    )


@pytest.mark.parametrize(("source", "unread"), [("delivered", Completeness.POLICY), ("mode_label", None)])
async def test_a_restart_switches_only_once_the_node_and_its_pods_are_known(source, unread):
    host = Host()
    await started(host)
    agent = host.start(DEFAULT)
    agent.inputs.node.set(replace(NODE, pod_network="Cilium"))
    cell = getattr(agent.inputs, source)
    read = cell.value
    cell.set(unread)
    await agent.run()
    assert shaping(host) == {"tc"}
    cell.set(read)
    await agent.run()
    assert shaping(host) == {"ebpf"}


async def test_one_failed_probe_costs_the_preferred_backend_only_one_pass(monkeypatch):
    host = Host()
    await started(host, "Cilium")

    async def fail_once(_backend):
        monkeypatch.undo()
        return Capabilities(available=False)

    monkeypatch.setattr(FakeBackend, "probe", fail_once)
    agent = await started(host, "Cilium")
    await agent.run()
    assert shaping(host) == {"ebpf"}


async def test_netqospolicy_in_the_file_is_named_as_the_setting():
    settings = replace(ON, backends=("tc",), policy=replace(ON.policy, backends=("tc",)))
    assert (await started(Host(), "Cilium", settings)).reconciler.choice.setting == "netQOSPolicy"
