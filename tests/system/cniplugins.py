"""Connect a rig's pods with the macvlan and ipvlan plugins of Debian's containernetworking-plugins."""

import contextlib
import json

from netqos.rig.devices import batch
from netqos.rig.networks import FAMILIES, NODE, OUTSIDE, UPLINK, WIRE
from testbed.node.programs import CNI_FOLDER


@contextlib.contextmanager
def subinterfaces(rig, names, *, plugin, mode):
    """Give pods without an interface a subinterface of the uplink for the block."""
    with contextlib.ExitStack() as stack:
        for name in names:
            _add(rig, name, {"type": plugin, "mode": mode})
            stack.callback(batch, rig.pod(name), ["link del eth0"])
        if mode.startswith("l3"):  # these modes answer neither ARP nor NDP
            routes = [
                f"{WIRE.host(rig.number(name), family)} via {WIRE.host(NODE, family)}"
                for name in names
                for family in FAMILIES
            ]
            batch(rig.wire, [f"route add {route}" for route in routes])
            stack.callback(batch, rig.wire, [f"route del {route}" for route in routes])
        # An earlier block may have used these addresses with other MAC addresses.
        batch(rig.wire, ["neigh flush dev wire0"])
        yield


def _add(rig, name, plugin):
    """Run a plugin's ADD command. The `static` IPAM plugin assigns the pod's addresses."""
    addresses = [
        {"address": WIRE.with_length(rig.number(name), family), "gateway": WIRE.host(OUTSIDE, family)}
        for family in FAMILIES
    ]
    ipam = {"type": "static", "addresses": addresses, "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]}
    network = {"cniVersion": "0.4.0", "name": "pods", "master": UPLINK, "ipam": ipam, **plugin}
    variables = {
        "COMMAND": "ADD",
        "CONTAINERID": name,
        "NETNS": rig.pod(name).path,
        "IFNAME": "eth0",
        "PATH": CNI_FOLDER,
    }
    environment = [f"CNI_{key}={value}" for key, value in variables.items()]
    rig.node.run(["env", *environment, str(CNI_FOLDER / plugin["type"])], text=json.dumps(network))
