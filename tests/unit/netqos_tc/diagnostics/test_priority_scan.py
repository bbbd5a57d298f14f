"""Scanning for foreign rules and filters that set the packet priority."""

from __future__ import annotations

import struct
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.errors import Retryable
from netqos.linux.netlink import KernelError, Message, NetlinkSocket, Request, RequestFailed
from netqos.linux.traffic_control import tc
from netqos_tc.diagnostics import foreign_rules
from netqos_tc.diagnostics.foreign_rules import Setter, Value
from netqos_tc.diagnostics.priority_scan import PriorityScanner
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.tc import redirect
from netqos_tc.model import handles
from tests.unit.netqos_tc.plan.rewrites import WEB, rewrite
from tests.unit.rawnetlink import NESTED, attribute, string

TABLE = nft.Table(2, "shaper")


# ------------------------------------------------------------------ messages


def nested(kind: int, *content: bytes) -> bytes:
    return attribute(kind | NESTED, b"".join(content))


def number(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack(">I", value))


def message(*content: bytes, family: int = 2) -> Message:
    return Message(0, 0, 0, struct.pack("=BBH", family, 0, 0) + b"".join(content))


def expression(name: str, *content: bytes) -> bytes:
    return nested(1, string(1, name), attribute(2, b"".join(content)))


def rule(*expressions: bytes, chain: str = "x", handle: int = 7) -> Message:
    head = string(1, TABLE.name) + string(2, chain) + attribute(3, struct.pack(">Q", handle))
    return message(head, nested(4, *expressions))


def immediate(value: int, register: int = 1) -> bytes:
    return expression("immediate", number(1, register), nested(2, attribute(1, struct.pack("=I", value))))


def set_meta(key: int, register: int = 1) -> bytes:
    return expression("meta", number(2, key), number(3, register))


PRIORITY, MARK = 2, 3
LOOKUP = expression("lookup", string(1, "m"), number(2, 1), number(3, 1))
LOAD_MARK = expression("meta", number(2, MARK), number(1, 1))


@pytest.mark.parametrize(
    ("expressions", "values"),
    [
        ([immediate(WEB), set_meta(PRIORITY)], (WEB,)),
        ([immediate(9, 2), immediate(WEB), expression("counter"), set_meta(PRIORITY)], (WEB,)),
        ([immediate(1), set_meta(MARK), immediate(WEB, 2), set_meta(PRIORITY, 2)], (WEB,)),
        ([immediate(1), set_meta(PRIORITY), immediate(2), set_meta(PRIORITY)], (1, 2)),
        ([LOOKUP, set_meta(PRIORITY)], ("m",)),
        ([LOAD_MARK, set_meta(PRIORITY)], (None,)),
        ([immediate(WEB), LOAD_MARK, set_meta(PRIORITY)], (None,)),
        ([immediate(WEB), expression("bitwise", number(1, 1), number(2, 1)), set_meta(PRIORITY)], (None,)),
        (
            [expression("target", string(1, "CLASSIFY"), number(2, 0), attribute(3, struct.pack("=I", WEB)))],
            (WEB,),
        ),
    ],
)
def test_the_priorities_of_a_rule_are_decoded(
    expressions: Sequence[bytes], values: tuple[Value, ...]
) -> None:
    assert foreign_rules.read_setter(rule(*expressions)) == Setter(chain="x", handle=7, values=values)


@pytest.mark.parametrize("expressions", [[], [immediate(WEB), set_meta(MARK)], [LOAD_MARK], [LOOKUP]])
def test_other_rules_are_ignored(expressions: Sequence[bytes]) -> None:
    assert foreign_rules.read_setter(rule(*expressions)) is None


def test_skbedit_is_decoded_for_every_classifier() -> None:
    def observed(preference: int, kind: str, where: int, *options: bytes) -> tc.Filter:
        action = nested(1, string(1, "skbedit"), nested(2, *options))
        body = tc.TCMSG.pack(0, 3, 0, tc.HOOKS["egress"], preference << 16)
        return tc.decode_filter(
            body + string(tc.TCA_KIND, kind) + nested(tc.TCA_OPTIONS, nested(where, action))
        )

    priority = attribute(3, struct.pack("=I", WEB))
    by_dscp, other = (attribute(9, struct.pack("=Q", flags)) for flags in (0x20, 0))
    assert redirect.edits(
        [
            observed(9, "flower", 3, by_dscp),
            observed(7, "u32", 7, priority),
            observed(7, "u32", 7, priority),
            observed(8, "matchall", 2, other),
            observed(0xFE52, "u32", 7, priority),
            observed(6, "unknown", 7, priority),
        ]
    ) == ((7, WEB), (9, None))


# ------------------------------------------------------------------ reading


class Ruleset(NetlinkSocket):
    """Replies to dumps by request type. Each dump takes `took_s`."""

    def __init__(self) -> None:
        self.rules = [rule(immediate(WEB), set_meta(PRIORITY))]
        self.now_s = 100.0
        self.took_s = 0.0
        self.stalled_s = 0.0
        self.asked = 0
        self.problem: Exception | None = None

    def monotonic(self) -> float:
        return self.now_s

    def cpu_time(self) -> float:
        return self.asked * self.took_s

    async def dump(self, request: Request) -> list[Message]:
        self.asked += 1
        self.now_s += self.took_s + self.stalled_s
        if self.problem is not None:
            raise self.problem
        own = message(string(1, handles.TABLE), family=1)
        hook = nested(4, number(1, 4), attribute(2, struct.pack(">i", 0)))
        return {
            nft.dump_tables().type: [own, message(string(1, TABLE.name))],
            nft.dump_rules().type: self.rules,
            nft.dump_chains().type: [message(string(1, TABLE.name), string(3, "x"), hook)],
        }[request.type]


async def test_the_ruleset_is_scanned_once_per_generation() -> None:
    ruleset = Ruleset()
    scanner = PriorityScanner(ruleset, cpu_time=ruleset.cpu_time)
    assert not scanner.has_scanned
    assert await scanner.scan(1, ruleset.monotonic)
    assert scanner.rewrites == (rewrite(WEB),)
    asked = ruleset.asked
    for _ in range(100):
        assert not await scanner.scan(1, ruleset.monotonic)
    assert ruleset.asked == asked
    assert not await scanner.scan(2, ruleset.monotonic)
    assert ruleset.asked == 2 * asked
    ruleset.rules = []
    assert await scanner.scan(3, ruleset.monotonic)
    assert not scanner.rewrites


async def test_scanning_a_busy_ruleset_takes_one_percent_of_the_time() -> None:
    ruleset = Ruleset()
    scanner = PriorityScanner(ruleset, cpu_time=ruleset.cpu_time)
    ruleset.took_s = 0.01
    began_s = ruleset.now_s
    for generation in range(1000):
        await scanner.scan(generation, ruleset.monotonic)
        ruleset.now_s += 0.1
    assert ruleset.asked * ruleset.took_s <= 0.011 * (ruleset.now_s - began_s)
    assert ruleset.asked > 50


async def test_a_stall_during_a_scan_does_not_delay_the_next() -> None:
    ruleset = Ruleset()
    scanner = PriorityScanner(ruleset, cpu_time=ruleset.cpu_time)
    ruleset.stalled_s = 1
    assert await scanner.scan(1, ruleset.monotonic)
    ruleset.rules = []
    assert await scanner.scan(2, ruleset.monotonic)


@given(st.binary(max_size=64), st.integers(0, 80))
async def test_malformed_messages_are_ignored(noise: bytes, cut: int) -> None:
    ruleset = Ruleset()
    whole = rule(immediate(WEB), set_meta(PRIORITY)).body
    ruleset.rules = [
        Message(0, 0, 0, whole[:cut] + noise + whole[cut:]),
        Message(0, 0, 0, whole[: len(whole) - cut]),
    ]
    await PriorityScanner(ruleset, cpu_time=ruleset.cpu_time).scan(1, ruleset.monotonic)


@pytest.mark.parametrize(
    "problem", [Retryable("interrupted"), RequestFailed(KernelError(code=2), "a table that is gone")]
)
async def test_a_failed_scan_is_repeated(problem: Exception) -> None:
    ruleset = Ruleset()
    scanner = PriorityScanner(ruleset, cpu_time=ruleset.cpu_time)
    ruleset.problem = problem
    assert not await scanner.scan(1, ruleset.monotonic)
    ruleset.problem = None
    assert await scanner.scan(1, ruleset.monotonic)
