"""Which root qdiscs may be replaced, and how they are saved."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.linux.traffic_control import root_qdisc
from netqos.linux.traffic_control.root_qdisc import Child, Root
from netqos.testing import states
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.plan.desired import KernelFeatures, build_layout
from netqos_tc.plan.findings import root_findings

UP = states.uplink(index=2)
FQ = Root(kind="fq", handle=0x80010000)
MQ = Root(
    kind="mq", handle=0x10000, children=(Child(parent=0x10001, kind="fq", handle=0x20000, options=b""),)
)


def codes(root: Root, program: str, *, takeover: frozenset[str] = frozenset()) -> set[str]:
    desired = states.node(uplinks=(replace(UP, egress_program=program),))
    layout = build_layout(desired, TcObserved(roots={2: root}), Options(takeover=takeover), KernelFeatures())
    return {finding.code for finding in layout.findings if finding.subject == UP.name}


@pytest.mark.parametrize("root", [FQ, MQ, Root(kind="mq", handle=0x10000, default_kinds=frozenset({"fq"}))])
def test_fq_with_an_egress_program_needs_a_takeover(root: Root) -> None:
    assert "foreign-root-qdisc" in codes(root, "cil_to_netdev")
    assert "foreign-root-qdisc" not in codes(root, "cil_to_netdev", takeover=frozenset({"fq"}))
    assert "foreign-root-qdisc" not in codes(root, "")


def test_an_egress_program_does_not_protect_other_roots() -> None:
    assert "foreign-root-qdisc" not in codes(Root(kind="fq_codel", handle=0), "cil_to_netdev")


def test_the_hint_lists_the_blocking_and_the_already_allowed_kinds() -> None:
    root = replace(
        MQ, children=(*MQ.children, Child(parent=0x10002, kind="tbf", handle=0x30000, options=b""))
    )
    uplink, options = replace(UP, egress_program="cil_to_netdev"), Options(takeover=frozenset({"cake"}))
    (finding,) = root_findings(uplink, TcObserved(roots={2: root}), options)
    assert finding.hint.endswith("takeover: [cake, fq, tbf]")


ROOTS = st.builds(
    Root,
    kind=st.sampled_from(["mq", "tbf", "fq_codel"]),
    handle=st.integers(0, 2**32 - 1),
    options=st.binary(max_size=40),
    children=st.lists(
        st.builds(
            Child,
            parent=st.integers(0, 2**32 - 1),
            kind=st.just("fq"),
            handle=st.integers(1, 2**32 - 1),
            options=st.binary(max_size=9),
        ),
        max_size=3,
    ).map(tuple),
)


@given(ROOTS)
def test_a_saved_root_round_trips(root: Root) -> None:
    assert root_qdisc.from_document(root_qdisc.to_document(root)) == root


@pytest.mark.parametrize(
    "document",
    [
        None,
        [],
        "mq",
        {},
        {"kind": "mq", "handle": "1", "options": "", "children": []},
        {"kind": "mq", "handle": 1, "options": "zz", "children": []},
        {"kind": "mq", "handle": 1, "options": "", "children": [{}]},
        {
            "kind": "mq",
            "handle": 1,
            "options": "",
            "children": [{"parent": 1, "kind": "fq", "handle": 1, "options": "0"}],
        },
    ],
)
def test_a_damaged_document_is_none(document: object) -> None:
    assert root_qdisc.from_document(document) is None
