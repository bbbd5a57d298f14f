"""A link that stands on others, alike at both of its ends: a bond of two cables, a VLAN, a VLAN on a bond.

What a device stands on has its name and one more letter: `up0a` carries the VLAN `up0`, and `up0aa` and `up0ab` are the
members where that is a bond.
"""

from __future__ import annotations

from collections.abc import Sequence

from netqos.testing.cabling import End, batch, cable

_LETTERS = {"bond": "ab", "vlan": "a"}
_LINES = {
    "bond": (
        "link add {device} address {mac} type bond mode balance-xor xmit_hash_policy layer3+4 miimon 50",
        "link set {device}a master {device}",
        "link set {device}b master {device}",
    ),
    "vlan": ("link set {device}a up", "link add link {device}a name {device} address {mac} type vlan id 20"),
}


def build_stack(kinds: Sequence[str], near: End, far: End) -> None:
    """Connect two ends, which are still down then; `kinds` from the lowest on, none for a plain cable."""
    if not kinds:
        cable(near, far)
        return
    *below, kind = kinds
    for letter in _LETTERS[kind]:
        build_stack(
            below, near._replace(device=near.device + letter), far._replace(device=far.device + letter)
        )
    for end in (near, far):
        batch(end.namespace, [line.format(device=end.device, mac=end.mac) for line in _LINES[kind]])
