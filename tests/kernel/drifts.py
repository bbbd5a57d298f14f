"""Foreign changes to each kind of managed object, and the objects that the repair may touch.

One table for all trees: an entry has a name, commands, and patterns of the subjects that the repair's operations may
have. `{up}` is the uplink, `{leaf}` the minor of a limited pod's leaf, `{pod}` that pod's address.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Drift:
    """Commands that cause drift, one per line, and regular expressions for the subjects of its repair."""

    commands: str
    repairs: tuple[str, ...]

    def lines(self, **names: str) -> list[list[str]]:
        """Return the commands as argument lists."""
        return [
            ["nft", line.removeprefix("nft ")] if line.startswith("nft ") else line.split()
            for line in self.commands.format(**names).splitlines()
            if line
        ]


_LEAF = ("class 4e51:{leaf} on {up}", "queue of class 4e51:{leaf} on {up}", "queue .*4e51:{leaf} .*")
_TABLE = ("table inet netqos",)
_ELEMENTS = ("element .*",)

TX_DRIFTS = {
    "root deleted": Drift("tc qdisc del dev {up} root", ("root qdisc of {up}", ".* on {up}")),
    "root replaced by a default kind": Drift(
        "tc qdisc replace dev {up} root handle 9: pfifo_fast", ("root qdisc of {up}", ".* on {up}")
    ),
    "root given a size table": Drift(
        "tc qdisc change dev {up} root stab overhead 500 linklayer ethernet",
        ("root qdisc of {up}", ".* on {up}"),
    ),
    "total changed": Drift(
        "tc class change dev {up} parent 4e51: classid 4e51:1 htb rate 7mbit", ("class 4e51:1 on {up}",)
    ),
    "total set very low": Drift(
        "tc class change dev {up} parent 4e51: classid 4e51:1 htb rate 8kbit",
        ("root qdisc of {up}", ".* on {up}"),
    ),
    "host leaf set very low": Drift(
        "tc class change dev {up} parent 4e51:10 classid 4e51:10f htb rate 8kbit",
        ("root qdisc of {up}", ".* on {up}"),
    ),
    "level changed": Drift(
        "tc class change dev {up} parent 4e51:1 classid 4e51:12 htb rate 7mbit", ("class 4e51:12 on {up}",)
    ),
    "level L0 changed": Drift(
        "tc class change dev {up} parent 4e51:1 classid 4e51:10 htb rate 7mbit ceil 9mbit",
        ("class 4e51:10 on {up}",),
    ),
    "host leaf changed": Drift(
        "tc class change dev {up} parent 4e51:10 classid 4e51:10f htb rate 8mbit ceil 9mbit",
        ("class 4e51:10f on {up}",),
    ),
    "leaf's limit changed": Drift(
        "tc class change dev {up} parent 4e51:10 classid 4e51:{leaf} htb rate 5mbit ceil 5mbit",
        ("class 4e51:{leaf} on {up}",),
    ),
    "leaf deleted": Drift("tc class del dev {up} classid 4e51:{leaf}", _LEAF),
    "unknown leaf deleted": Drift(
        "tc class del dev {up} classid 4e51:11f", ("class 4e51:11f on {up}", ".*queue.* 4e51:11f .*")
    ),
    "foreign class": Drift(
        "tc class add dev {up} parent 4e51:1 classid 4e51:99 htb rate 1mbit", (".*4e51:99.*",)
    ),
    "queue resized": Drift(
        "tc qdisc change dev {up} parent 4e51:{leaf} bfifo limit 4k", (".*4e51:{leaf} .*",)
    ),
    "queue replaced": Drift(
        "tc qdisc replace dev {up} parent 4e51:{leaf} pfifo limit 4", (".*4e51:{leaf} .*",)
    ),
    "queue deleted": Drift(
        "tc qdisc replace dev {up} parent 4e51:{leaf} handle 77: pfifo\ntc qdisc del dev {up} parent 4e51:{leaf}",
        (".*4e51:{leaf} .*",),
    ),
    "filter deleted": Drift("tc filter del dev {up} parent 4e51: protocol arp prio 1", ("filter .*",)),
    "filters deleted": Drift("tc filter del dev {up} parent 4e51:", ("filter .*",)),
    "foreign filter": Drift(
        "tc filter add dev {up} parent 4e51: protocol ip prio 50 u32 match u32 0 0 classid 4e51:12",
        ("filter .*",),
    ),
    "foreign hash table": Drift(
        "tc filter add dev {up} parent 4e51: protocol ip prio 50 handle 7: u32 divisor 16", ("filter .*",)
    ),
    "foreign hash table beside a managed filter": Drift(
        "tc filter add dev {up} parent 4e51: protocol ip prio 4 handle 7: u32 divisor 16", ("filter .*",)
    ),
    "element deleted": Drift("nft delete element inet netqos tx4 {{ {pod} }}", _ELEMENTS),
    "foreign element": Drift("nft add element inet netqos tx4 {{ 10.99.9.9 : 4e51:10f }}", _ELEMENTS),
    "element moved": Drift(
        "nft delete element inet netqos tx4 {{ {pod} }}\nnft add element inet netqos tx4 {{ {pod} : 4e51:11f }}",
        _ELEMENTS,
    ),
    "map emptied": Drift("nft flush map inet netqos tx4", _ELEMENTS),
    "foreign rule": Drift("nft insert rule inet netqos output counter drop", _TABLE),
    "chain emptied": Drift("nft flush chain inet netqos forward", _TABLE),
    "chain deleted": Drift("nft flush chain inet netqos output\nnft delete chain inet netqos output", _TABLE),
    "foreign chain": Drift("nft add chain inet netqos x", _TABLE),
    "foreign set": Drift(
        "nft add set inet netqos x {{ type ipv4_addr; elements = {{ 10.9.9.9 }}; }}", _TABLE
    ),
    "foreign set that a foreign rule looks up": Drift(
        "nft add set inet netqos x {{ type ipv4_addr; elements = {{ {pod} }}; }}\n"
        "nft insert rule inet netqos forward ip saddr @x drop",
        _TABLE,
    ),
    "foreign map that jumps to a foreign chain": Drift(
        "nft add chain inet netqos y\n"
        "nft add map inet netqos x {{ type ipv4_addr : verdict; elements = {{ {pod} : jump y }}; }}\n"
        "nft insert rule inet netqos forward ip saddr vmap @x",
        _TABLE,
    ),
    "foreign set with the name of a managed map": Drift(
        "nft flush chain inet netqos forward\nnft flush chain inet netqos output\n"
        "nft delete map inet netqos tx4\nnft add set inet netqos tx4 {{ type ipv4_addr; }}",
        (*_TABLE, *_ELEMENTS),
    ),
    "foreign counter and a map to it": Drift(
        "nft add counter inet netqos c\n"
        'nft add map inet netqos x {{ type ipv4_addr : counter; elements = {{ {pod} : "c" }}; }}',
        _TABLE,
    ),
    "foreign quota and limit": Drift(
        "nft add quota inet netqos q {{ over 1 mbytes; }}\nnft add limit inet netqos l {{ rate 1/second; }}",
        _TABLE,
    ),
    "verdict map element for a foreign class": Drift(
        "nft add element inet netqos rules {{ 1:10 : drop }}", _TABLE
    ),
    "policy changed": Drift("nft add chain inet netqos output {{ policy drop; }}", _TABLE),
    "table switched off": Drift("nft add table inet netqos {{ flags dormant; }}", _TABLE),
    "table deleted": Drift("nft delete table inet netqos", (*_TABLE, *_ELEMENTS)),
    "ruleset flushed": Drift("nft flush ruleset", (*_TABLE, *_ELEMENTS)),
}

_RX_LEAF = (".*4e52:{leaf} on {ifb}",)
_IFB = ("device {ifb}", "root qdisc of {ifb}", ".* on {ifb}", "redirect at the egress of .*")

RX_DRIFTS = {
    "IFB deleted": Drift("ip link del {ifb}", _IFB),
    "IFB down": Drift("ip link set {ifb} down", ("device {ifb}",)),
    "IFB's queue shortened": Drift("ip link set {ifb} txqueuelen 32", ("device {ifb}",)),
    "IFB's MTU lowered": Drift("ip link set {ifb} mtu 1500", ("device {ifb}",)),
    "IFB renamed": Drift(
        "ip link set {ifb} down\nip link set {ifb} name foo0\nip link set foo0 up", ("device (foo0|{ifb})",)
    ),
    "IFB's alias changed": Drift("ip link set {ifb} alias foo", ("device {ifb}",)),
    "IFB's packets redirected": Drift(
        "tc qdisc add dev {ifb} clsact\n"
        "tc filter add dev {ifb} egress pref 1 u32 match u32 0 0 action mirred egress redirect dev lo",
        ("device {ifb}",),
    ),
    "foreign ingress qdisc on the IFB": Drift("tc qdisc add dev {ifb} ingress", ("device {ifb}",)),
    "ingress root deleted": Drift("tc qdisc del dev {ifb} root", _IFB[1:3]),
    "ingress root given a size table": Drift(
        "tc qdisc change dev {ifb} root stab overhead 500 linklayer ethernet", _IFB[1:3]
    ),
    "ingress total changed": Drift(
        "tc class change dev {ifb} parent 4e52: classid 4e52:1 htb rate 7mbit", ("class 4e52:1 on {ifb}",)
    ),
    "ingress level changed": Drift(
        "tc class change dev {ifb} parent 4e52:1 classid 4e52:12 htb rate 7mbit", ("class 4e52:12 on {ifb}",)
    ),
    "ingress level L0 changed": Drift(
        "tc class change dev {ifb} parent 4e52:1 classid 4e52:10 htb rate 7mbit ceil 9mbit",
        ("class 4e52:10 on {ifb}",),
    ),
    "local leaf deleted": Drift("tc class del dev {ifb} classid 4e52:e", (".*4e52:e on {ifb}",)),
    "local leaf set very low": Drift(
        "tc class change dev {ifb} parent 4e52: classid 4e52:e htb rate 8bit", _IFB[1:3]
    ),
    "ingress limit changed": Drift(
        "tc class change dev {ifb} parent 4e52:10 classid 4e52:{leaf} htb rate 5mbit ceil 5mbit", _RX_LEAF
    ),
    "ingress leaf deleted": Drift("tc class del dev {ifb} classid 4e52:{leaf}", _RX_LEAF),
    "ingress queue replaced": Drift("tc qdisc replace dev {ifb} parent 4e52:{leaf} pfifo limit 4", _RX_LEAF),
    "redirect deleted": Drift("tc filter del dev {veth} egress", ("redirect at the egress of {veth}",)),
    "hook deleted": Drift("tc qdisc del dev {veth} clsact", ("redirect at the egress of {veth}",)),
    "redirect doubled": Drift(
        "tc filter add dev {veth} egress pref 65106 protocol all u32 match u32 0 0 "
        "action mirred egress redirect dev lo",
        ("redirect at the egress of {veth}",),
    ),
    "redirect to another device": Drift(
        "tc filter del dev {veth} egress\n"
        "tc filter add dev {veth} egress pref 65106 protocol all u32 match u32 0 0 "
        "action mirred egress redirect dev lo",
        ("redirect at the egress of {veth}",),
    ),
    "redirect of one protocol instead": Drift(
        "tc filter del dev {veth} egress\n"
        "tc filter add dev {veth} egress pref 65106 protocol ip u32 match u32 0 0 "
        "action mirred egress redirect dev lo",
        ("redirect at the egress of {veth}",),
    ),
    "mirred action changed to another device": Drift(
        "tc actions change action mirred egress redirect dev lo index 1313996802",
        ("redirect at the egress of .*",),
    ),
    "ingress element deleted": Drift("nft delete element inet netqos rx4 {{ {pod} }}", _ELEMENTS),
    "foreign ingress element": Drift("nft add element inet netqos rx4 {{ 10.99.9.9 : 4e52:11f }}", _ELEMENTS),
    "ingress map emptied": Drift("nft flush map inet netqos rx4", _ELEMENTS),
    "ingress map deleted": Drift(
        "nft flush chain inet netqos inwards\nnft delete map inet netqos rx4", (*_TABLE, *_ELEMENTS)
    ),
}
