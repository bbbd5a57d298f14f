"""Turn a routed rig into an OVN-Kubernetes node in shared gateway mode, with Debian's Open vSwitch and OVN.

The node and the wire are two chassis. OVN programs br-int; the flows of br-ex are a model of OVN-Kubernetes's.
"""

import shlex
import time

from netqos.rig.devices import NODE_MAC, batch, mac, up_with
from netqos.rig.networks import FAMILIES, PODS, REMOTE_POD, REMOTE_PODS
from testbed import debian
from testbed.waiting import wait_until

GENEVE_BYTES = 58
"""The tunnel's headers, with OVN's option."""
MTU = 1400

_ROUTER, _MANAGEMENT = 1, 2  # host numbers
_ROUTER_MAC, _MANAGEMENT_MAC, _REMOTE_MAC = (mac(0x40, number) for number in range(3))
_PATCH = "patch-outside-to-br-int"


class Chassis:
    """Open vSwitch in one namespace, with all its files in `folder`. Its processes end with the namespace."""

    def __init__(self, namespace, folder):
        self.namespace = namespace
        self.folder = folder
        folder.mkdir()
        self._roots = [debian.unpacked(package) for package in debian.OVN_PACKAGES]
        programs = ("usr/bin", "usr/sbin", "usr/lib/openvswitch-switch")
        self._environment = [
            "PATH=" + ":".join(str(root / place) for root in self._roots for place in programs),
            "LD_LIBRARY_PATH=" + ":".join(map(str, self._find("usr/lib/*-linux-gnu"))),
            *(
                f"{owner}_{kind}DIR={folder}"
                for owner in ("OVS", "OVN")
                for kind in ("RUN", "LOG", "SYSCONF")
            ),
        ]
        self.serve("db", "vswitch")
        self.switch = self.start("ovs-vswitchd")

    def run(self, command, *steps, text=None):
        """Run a command. The `steps` of ovs-vsctl or ovn-nbctl form one transaction."""
        argv = ["env", *self._environment, *shlex.split(" -- ".join((command, *steps)))]
        return self.namespace.run(argv, text=text, timeout_s=120).stdout.strip()

    def start(self, command):
        return self.namespace.popen(["env", *self._environment, *command.split()])

    def serve(self, database, schema):
        path = self.folder / database
        self.run(f"ovsdb-tool create {path} {self._find(f'usr/share/*/{schema}.ovsschema')[0]}")
        self.start(f"ovsdb-server {path} --remote=punix:{path}.sock")
        wait_until(path.with_suffix(".sock").exists)

    def join(self, central):
        """Start ovn-controller, with the southbound database of the chassis `central`."""
        settings = (
            f"system-id={self.folder.name}",
            f"ovn-remote=unix:{central.folder}/ovnsb_db.sock",
            "ovn-encap-type=geneve",
            f"ovn-encap-ip={self.namespace.address}",
        )
        self.run("ovs-vsctl", *(f"set open . external_ids:{setting}" for setting in settings))
        self.start("ovn-controller")

    def _find(self, pattern):
        return [path for root in self._roots for path in root.glob(pattern)]


class Ovn:
    """The pod network. The wire also holds the remote pod, which is reached through Geneve."""

    def __init__(self, rig):
        time.sleep(max(0, 11 - time.monotonic()))  # started within 10 s of boot, OVS 3.1 forwards nothing
        self._rig = rig
        self._node = Chassis(rig.node, rig.folder / "node")
        remote = Chassis(rig.wire, rig.folder / "remote")
        self._node.serve("ovnnb_db", "ovn-nb")
        self._node.serve("ovnsb_db", "ovn-sb")
        self._node.start("ovn-northd")
        self._move_uplink()
        _add_internal_port(self._node, "ovn-k8s-mp0", _MANAGEMENT_MAC, PODS, number=_MANAGEMENT)
        _add_internal_port(remote, "remote", _REMOTE_MAC, REMOTE_PODS, number=REMOTE_POD)
        batch(
            rig.wire,
            [
                f"route replace {PODS.prefix(family)} via {REMOTE_PODS.host(_ROUTER, family)}"
                for family in FAMILIES
            ],
        )
        self._move_pods()
        for chassis in (self._node, remote):
            chassis.join(self._node)
        self._node.run("ovn-nbctl --wait=hv", *_routers(rig), *_ports(rig))
        self._add_gateway_flows()

    def restart(self):
        """Restart ovs-vswitchd, which deletes the root qdisc of the NIC."""
        self._node.switch.terminate()
        self._node.switch.wait()
        self._node.switch = self._node.start("ovs-vswitchd")
        self._node.run("ovs-vsctl set open . external_ids:restarted=true")  # returns once it is running
        self._add_gateway_flows()

    def _move_uplink(self):
        rig = self._rig
        rig.node.run(["ip", "-6", "route", "del", "default"])
        rig.node.run(["ip", "addr", "flush", "dev", rig.uplink])
        self._node.run(
            "ovs-vsctl add-br br-ex",
            f"set bridge br-ex other_config:hwaddr={NODE_MAC}",
            f"add-port br-ex {rig.uplink}",
            "set open . external_ids:ovn-bridge-mappings=physnet:br-ex",
        )
        batch(
            rig.node,
            [
                f"addr add {rig.node.address}/24 dev br-ex",
                "link set br-ex up",
                f"route add default via {rig.wire.address}",
            ],
        )

    def _move_pods(self):
        gateways = [
            f"neigh replace {gateway} lladdr {_ROUTER_MAC} dev eth0" for gateway in ("169.254.1.1", "fe80::1")
        ]
        for name, pod in self._rig.pods.items():
            batch(self._rig.node, [f"route del {address}" for address in self._rig.addresses(name)])
            batch(pod, [f"link set eth0 mtu {MTU}", *gateways])
            self._node.run(
                f"ovs-vsctl add-port br-int {pod.link}",
                f"set interface {pod.link} external_ids:iface-id={pod.link}",
            )

    def _add_gateway_flows(self):
        """Share the node's address: replies to OVN's connections return to it, and the rest is the host's."""
        nic = self._rig.uplink
        patch = self._node.run(
            f"ovs-vsctl wait-until interface {_PATCH} ofport>0", f"get interface {_PATCH} ofport"
        )
        flows = (
            f"priority=9,in_port={nic},udp,tp_dst=6081 actions=LOCAL",
            f"priority=5,in_port={patch},ip actions=ct(commit,zone=64000,exec(set_field:1->ct_mark)),{nic}",
            f"priority=5,in_port={nic},ip actions=ct(zone=64000,table=1)",
            f"priority=5,in_port={nic},arp actions=LOCAL,{patch}",
            f"priority=0 actions={nic}",
            f"table=1,priority=5,ct_state=+trk,ct_mark=1 actions={patch}",
            "table=1,priority=0 actions=LOCAL",
        )
        self._node.run("ovs-ofctl add-flows br-ex -", text="\n".join(flows))


def _add_internal_port(chassis, name, address, subnet, *, number):
    chassis.run(
        "ovs-vsctl add-br br-int",
        "set-fail-mode br-int secure",
        f"add-port br-int {name}",
        f"""set interface {name} type=internal 'mac="{address}"' mtu_request={MTU} external_ids:iface-id={name}""",
    )
    batch(chassis.namespace, up_with(name, [subnet.with_length(number, family) for family in FAMILIES]))


def _routers(rig):
    """Yield the steps for a switch on each chassis, a cluster router, and a gateway router with SNAT."""
    yield from ("lr-add cluster", "lr-add gateway", "set logical_router gateway options:chassis=node")
    yield from (f"ls-add {switch}" for switch in ("here", "there", "join", "external"))
    here, there = (
        " ".join(subnet.with_length(_ROUTER, family) for family in FAMILIES) for subnet in (PODS, REMOTE_PODS)
    )
    for router, switch, addresses in (
        ("cluster", "here", f"{_ROUTER_MAC} {here}"),
        ("cluster", "there", f"{mac(0x41, 1)} {there}"),
        ("cluster", "join", f"{mac(0x41, 2)} 100.64.0.1/24"),
        ("gateway", "join", f"{mac(0x41, 3)} 100.64.0.2/24"),
        ("gateway", "external", f"{NODE_MAC} {rig.node.address}/24"),
    ):
        port = f"{router}-{switch}"
        peer = f"{switch}-{router}"
        yield from (f"lrp-add {router} {port} {addresses}", f"lsp-add {switch} {peer}")
        yield f"set logical_switch_port {peer} type=router addresses=router options:router-port={port}"
    yield "lr-route-add cluster 0.0.0.0/0 100.64.0.2"
    yield f"lr-route-add gateway {PODS.v4} 100.64.0.1"
    yield f"lr-nat-add gateway snat {rig.node.address} {PODS.v4}"


def _ports(rig):
    """Yield the steps for the ports of the pods, the host and the physical network."""
    ports = [
        ("here", pod.link, mac(0x20, rig.number(name)), PODS, rig.number(name))
        for name, pod in rig.pods.items()
    ]
    ports += [
        ("here", "ovn-k8s-mp0", _MANAGEMENT_MAC, PODS, _MANAGEMENT),
        ("there", "remote", _REMOTE_MAC, REMOTE_PODS, REMOTE_POD),
    ]
    for switch, port, address, subnet, number in ports:
        yield f"lsp-add {switch} {port}"
        yield f"lsp-set-addresses {port} '{address} {subnet.host(number, 4)} {subnet.host(number, 6)}'"
    yield "lsp-add external outside"
    yield "set logical_switch_port outside type=localnet addresses=unknown options:network_name=physnet"
