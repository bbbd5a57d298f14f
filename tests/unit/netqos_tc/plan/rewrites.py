"""Build a foreign rule that rewrites priorities."""

from __future__ import annotations

from netqos_tc.model.specs import PriorityRewrite

WEB, HOST = 0x4E511001, 0x4E51010F


def rewrite(*values: int, runs_later: bool = True, is_known: bool = True) -> PriorityRewrite:
    return PriorityRewrite(
        subject="rule 7 of chain x in table ip shaper",
        place="postrouting, priority 0",
        values=frozenset(values) if is_known else None,
        runs_after_netqos=runs_later,
        list_command="nft -a list chain ip shaper x",
        delete_command="nft delete rule ip shaper x handle 7",
    )
