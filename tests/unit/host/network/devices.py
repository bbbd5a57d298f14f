"""Build a network device."""

from __future__ import annotations

from netqos.linux.network.links import IFF_LOWER_UP, IFF_UP, Link


def link(name: str, index: int, kind: str = "", *, slave: str = "", master: int = 0, lower: int = 0) -> Link:
    return Link(
        index=index,
        name=name,
        mtu=1500,
        flags=IFF_UP | IFF_LOWER_UP,
        kind=kind,
        slave_kind=slave,
        master=master,
        lower=lower,
    )
