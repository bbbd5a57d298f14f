"""What the window programs do to single segments. Each call of `send` also checks the checksum."""

import asyncio
import contextlib
import socket
import struct
import time
from collections import Counter
from random import Random

import pytest

from netqos.host.evidence.origins import Origin
from netqos.host.windows import programs as window_programs
from netqos.host.windows.programs import Membership
from netqos.linux.ebpf.syscall import Map
from netqos.model.windows import Group, Treatment
from testbed.bpf.programs import ACK, LOOPBACK, MS, SYN, G, M
from testbed.bpf.windows import (
    FIN,
    POD_INDEX,
    RST,
    SEGMENT_BYTES,
    SEGMENT_SIZE,
    UPLINK_INDEX,
    USUAL_OPTIONS,
    Connection,
    RunnablePrograms,
    alone,
    syn_options,
)
from testbed.waiting import pause, wait_until

SOCKETS_FIELD = 60000
QUOTA = 20
ALL_PROTOCOLS = 3
MD5, AUTHENTICATION, MULTIPATH = (
    bytes([19, 18, *bytes(16)]),
    bytes([29, 16, *bytes(14)]),
    bytes([30, 4, 1, 1]),
)


@pytest.fixture
def programs(rig, monkeypatch):
    monkeypatch.setattr(window_programs, "LEASE_S", 600)
    monkeypatch.setattr(window_programs, "MAX_POD_CONNECTIONS", QUOTA)
    rig.node.run(["tc", "qdisc", "add", "dev", "lo", "clsact"])
    with rig.node.entered(), asyncio.Runner() as runner:
        loaded = RunnablePrograms(time.monotonic)
        loaded.set_groups({LOOPBACK: Membership(Group.L2)})
        runner.run(loaded.watch({LOOPBACK}, {UPLINK_INDEX: Origin.UPLINK, POD_INDEX: Origin.POD}))
        assert not loaded.problems
        # At this total every window has its least size, and the pod has its due at any pace.
        loaded.lower(total_bps=M, rates=alone(Group.L2, 0))
        yield loaded
        runner.run(loaded.unload())
        loaded.close()


def settled_field(connection):
    connection.send()
    for _ in range(60):
        connection.receive()
        field = connection.send()
    return field


@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("start", [Connection.connect, Connection.accept])
def test_a_window_falls_to_two_segments_and_no_further(programs, family, start):
    window_bytes = settled_field(start(Connection(programs, family=family))) << 7
    assert 2 * SEGMENT_BYTES <= window_bytes < 2 * SEGMENT_BYTES + 128


@pytest.mark.parametrize("group", [Group.L0, Group.L1, Group.HOST])
def test_a_receiver_follows_the_lease_of_its_group_and_keeps_its_connections(programs, group):
    connection = Connection(programs).connect()
    assert settled_field(connection) < SOCKETS_FIELD
    programs.set_groups({LOOPBACK: Membership(group)})
    assert settled_field(connection) == SOCKETS_FIELD
    programs.lower(total_bps=M, rates=alone(group, 0))
    assert settled_field(connection) < SOCKETS_FIELD
    programs.release()
    assert settled_field(connection) == SOCKETS_FIELD


def test_a_receiver_keeps_its_bound_between_the_lease_of_its_next_group_and_its_move(programs):
    connection = Connection(programs).connect()
    lowered_field = settled_field(connection)
    programs.lower(total_bps=M, rates=alone(Group.L1, 0))
    assert settled_field(connection) == lowered_field


def test_a_connection_that_opens_while_the_group_changes_counts_towards_the_quota(programs, monkeypatch):
    write = Map.set

    def connect_and_write(*arguments):
        Connection(programs).connect()
        write(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Map, "set", connect_and_write)
        programs.set_groups({LOOPBACK: Membership(Group.L1)})
    connections = Map(programs.descriptors["nq_connections"])
    assert len(connections.items()) == 1
    for port in range(1000, 1000 + QUOTA):
        Connection(programs, port=port).connect()
    assert len(connections.items()) == QUOTA


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize(("wait_ms", "is_held"), [(0, False), (1, True)])
def test_a_queue_as_short_as_early_drops_leave_it_ends_a_large_bounds_growth(programs, wait_ms, is_held):
    programs.lower(total_bps=4 * G, rates=alone(Group.L2, 4 * G))
    connection = Connection(programs).connect()

    def receive_below_the_total(wait_ns):
        """Receive the last packet of each window, and return the last window in bytes."""
        for _ in range(200):
            window_bytes = connection.send() << 7
            connection.received += window_bytes - SEGMENT_BYTES
            pause(0.0002)
            connection.receive(wire_bytes=60_000, wait_ns=wait_ns)
        return window_bytes

    raised_bytes = receive_below_the_total(0)
    assert raised_bytes > 1_000_000
    assert programs.read(LOOPBACK).held_cycles == 0
    assert (receive_below_the_total(wait_ms * MS) < raised_bytes) == is_held
    assert (programs.read(LOOPBACK).held_cycles > 0) == is_held


def receive_slowly(connection, *, cycles, wait_ms=0, wire_bytes=2000):
    """Receive the last packet of each window, after a wait on the node, and return the last window in bytes."""
    for _ in range(cycles):
        window_bytes = connection.send() << 7
        connection.received += window_bytes - SEGMENT_BYTES
        pause(0.001)
        connection.receive(wire_bytes=wire_bytes, wait_ns=wait_ms * MS)
        pause(wait_ms / 1000)
    return window_bytes


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize(
    ("split_groups", "wait_ms", "shrinks"),
    [({Group.L2}, 20, True), ({Group.L2}, 10, False), ({Group.L1}, 20, False)],
)
def test_with_turns_of_one_frame_a_long_wait_for_few_bytes_shrinks_a_window(
    programs, split_groups, wait_ms, shrinks
):
    programs.lower(total_bps=60 * M, rates=alone(Group.L2, 60 * M), split_groups=split_groups)
    connection = Connection(programs).connect()
    raised_bytes = receive_slowly(connection, cycles=30)
    assert (receive_slowly(connection, cycles=8, wait_ms=wait_ms) < raised_bytes / 2) == shrinks


def read_with_pauses(
    programs, *, pause_s, gaps_s, is_link_idle=True, covers_pauses=True, has_pulls=False, port=443
):
    """Return the last window of a download at 100M whose reader pauses before each gap. The formula gives 25 kB."""
    programs.set_groups({LOOPBACK: Membership(Group.L1, covers_pauses=covers_pauses, has_pulls=has_pulls)})
    programs.lower(total_bps=100 * M, rates=alone(Group.L1, 100 * M))
    connection = Connection(programs, peer_port=port).connect()
    other = Connection(programs, port=1).connect()
    for gap_s in gaps_s:
        pause(pause_s)
        for _ in range(0 if is_link_idle else round(pause_s / 0.002)):
            other.receive(wire_bytes=25_000)
        for _ in range(round(gap_s / 0.002)):
            window_bytes = connection.send() << 7
            connection.received += window_bytes - SEGMENT_BYTES
            pause(0.002)
            connection.receive(wire_bytes=27_000)
    return window_bytes


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize(
    ("reader", "is_covered"),
    [
        pytest.param({}, True, id="a pod in L1"),
        pytest.param({"covers_pauses": False}, False, id="a pod in L2"),
        pytest.param({"has_pulls": True}, False, id="the host's pull"),
        pytest.param({"has_pulls": True, "port": 2049}, True, id="the host's volume"),
    ],
)
def test_a_window_lasts_through_frequent_pauses_except_for_l2_and_pulls(programs, reader, is_covered):
    window_bytes = read_with_pauses(programs, pause_s=0.03, gaps_s=[0.1] * 5, **reader)
    assert (window_bytes > 300_000) == is_covered


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize(
    "reader",
    [
        pytest.param({"pause_s": 0.3, "gaps_s": [1] * 3}, id="stalls that no window outlasts"),
        pytest.param({"pause_s": 0.03, "gaps_s": [0.1, 0.1, 1.5, 1.5]}, id="pauses that have become rare"),
        pytest.param({"pause_s": 0.03, "gaps_s": [0.1] * 5, "is_link_idle": False}, id="no time is lost"),
    ],
)
def test_a_window_stays_small_unless_a_large_one_saves_a_tenth_of_the_time(programs, reader):
    assert read_with_pauses(programs, **reader) < 100_000


def test_a_window_is_not_scaled_unless_both_ends_agree(programs):
    assert settled_field(Connection(programs).connect(peers=syn_options(None))) == 2 * SEGMENT_BYTES


@pytest.mark.parametrize("scale", [0, 7, 10, 14])
def test_the_edge_never_moves_back_or_passes_the_sockets_also_when_sequence_numbers_wrap(programs, scale):
    random = Random(scale)
    connection = Connection(programs, first_sequence=2**32 - 200_000).connect(syn_options(scale))
    edge = sockets_edge = connection.received
    lowered = 0
    for step in range(1000):
        if step % 100 == 99:
            programs.release()
        else:
            programs.lower(total_bps=random.choice([M, M, M, 100 * M]), rates=alone(Group.L2, 0))
        connection.receive(min(random.randrange(3000), edge - connection.received) & ~1)
        sockets_bytes = max(sockets_edge - connection.received, random.randrange(65000))
        sockets_field = -(-sockets_bytes >> scale)
        sockets_edge = connection.received + (sockets_field << scale)
        field = connection.send(window=sockets_field)
        assert edge <= connection.received + (field << scale) <= sockets_edge
        edge = connection.received + (field << scale)
        lowered += field < sockets_field
    assert lowered or scale == 14  # a window cannot shrink in steps that are smaller than its unit


def test_the_offer_of_a_syn_ack_stands(programs):
    assert Connection(programs).accept(syn_options(0)).send(window=65000) == SOCKETS_FIELD


def test_a_window_that_is_closed_in_the_handshake_opens(programs):
    connection = Connection(programs)
    connection.send(SYN | ACK, window=0, options=syn_options(0))
    connection.receive(0)
    assert connection.send() == 2 * SEGMENT_BYTES


def test_a_pod_that_answers_before_the_handshake_has_ended_is_left_alone(programs):
    connection = Connection(programs)
    connection.send(SYN | ACK, options=USUAL_OPTIONS)
    connection.send()
    connection.receive(0)
    assert settled_field(connection) == SOCKETS_FIELD


@pytest.mark.kernel("virtual-time")
def test_a_distant_peer_behind_the_address_of_a_near_one_gets_the_window_that_its_path_holds(programs):
    programs.lower(total_bps=8 * M, rates=alone(Group.L2, 8 * M))
    Connection(programs, port=1).connect().send(RST)
    connection = Connection(programs)
    connection.send(SYN, options=syn_options(0))
    pause(0.03)
    connection.receive(0, SYN | ACK, options=USUAL_OPTIONS)
    for _ in range(20):
        field = connection.send()
        pause(0.03)
        connection.receive(100)
    assert field == pytest.approx(32_000, rel=0.05)  # 30 ms and the queue time, at 1 MB/s


@pytest.mark.kernel("virtual-time")
@pytest.mark.timeout(3000)
def test_a_window_still_grows_after_a_rest_that_wraps_the_programs_clock(programs):
    connection = Connection(programs).connect()
    settled_field(connection)
    pause(40 * 60)
    programs.lower(total_bps=100 * M, rates=alone(Group.L2, 100 * M))
    for _ in range(20):
        window_bytes = connection.send() << 7
        connection.received += window_bytes - SEGMENT_BYTES
        pause(0.01)
        connection.receive()
    assert window_bytes > 100_000  # the queue time holds 25 kB


def test_the_edge_goes_on_during_a_loss(programs):
    connection = Connection(programs).connect(syn_options(0))
    field = settled_field(connection)
    lost_from = connection.received
    for count in range(1, 4):
        connection.received = lost_from + count * SEGMENT_BYTES
        connection.receive()
        sack = struct.pack("!BBBBII", 1, 1, 5, 10, lost_from + SEGMENT_BYTES, connection.received)
        connection.received = lost_from
        assert connection.send(options=sack) == field + (count + 1) * SEGMENT_BYTES


@pytest.mark.parametrize("start", [Connection.connect, Connection.accept])
def test_the_smallest_window_follows_the_peers_segment_size(programs, start):
    jumbo_options = struct.pack("!BBH", 2, 4, 8961) + syn_options(0)[4:]
    connection = start(Connection(programs), own=jumbo_options)
    assert settled_field(connection) == 2 * SEGMENT_BYTES
    connection.receive(2 * SEGMENT_BYTES)  # the peer sends larger segments than it has announced
    assert connection.send() == 4 * SEGMENT_BYTES


def trickle(connection, payload_bytes, *, count):
    """Receive a little after each of several silences, and return the last window field."""
    for _ in range(count):
        pause(0.11)
        if payload_bytes:
            connection.receive(payload_bytes)
        else:
            connection.receive_probe()
        field = connection.send()
    return field


@pytest.mark.parametrize(
    "payload_bytes", [0, 700, 2 * SEGMENT_BYTES], ids=["probes", "scraps", "whole windows"]
)
def test_a_stalled_connection_gets_its_sockets_window_back_for_good(programs, payload_bytes):
    connection = Connection(programs).connect(syn_options(0))
    assert settled_field(connection) < SOCKETS_FIELD

    def is_released():
        if trickle(connection, payload_bytes, count=1) < SOCKETS_FIELD:
            return False
        pause(0.005)  # a round trip
        for _ in range(6):
            connection.receive()
        return settled_field(connection) == SOCKETS_FIELD

    wait_until(is_released, timeout_s=10)
    assert programs.read(LOOPBACK).treated_bytes[Treatment.STALLED] > 0


@pytest.mark.kernel("virtual-time")
def test_a_stall_ends_although_the_sender_answers_sooner_than_in_its_handshake(programs):
    """The handshake waited in the link's queue, and the programs know no faster one to this port."""
    connection = Connection(programs, peer_port=8443)
    connection.send(SYN, options=syn_options(0))
    pause(0.003)
    connection.receive(0, SYN | ACK, options=syn_options())
    assert connection.send() < SOCKETS_FIELD
    for _ in range(20):
        if trickle(connection, 700, count=1) == SOCKETS_FIELD:
            for _ in range(6):
                connection.receive()
            connection.send()
    assert programs.read(LOOPBACK).treated_bytes[Treatment.STALLED] > 0


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize("timer_s", [0, 0.2], ids=["healthy", "stalled"])
def test_a_distant_senders_round_trip_is_no_stall_but_its_timer_is(programs, timer_s):
    round_trip_s = 0.08
    connection = Connection(programs)
    connection.send(SYN, options=syn_options(0))
    pause(round_trip_s)
    connection.receive(0, SYN | ACK, options=USUAL_OPTIONS)
    fields = []
    for _ in range(10):
        fields.append(connection.send())
        is_free = fields[-1] == SOCKETS_FIELD
        pause(round_trip_s + (0 if is_free else timer_s))
        for _ in range(10 if is_free else 2):
            connection.receive()
    assert (SOCKETS_FIELD in fields) == bool(timer_s)
    assert (programs.read(LOOPBACK).treated_bytes[Treatment.STALLED] > 0) == bool(timer_s)


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize("heartbeats", [3, 4])
def test_a_heartbeat_keeps_its_connection_bounded(programs, heartbeats):
    connection = Connection(programs).connect(syn_options(0))
    low_field = settled_field(connection)
    assert trickle(connection, 100, count=2) == low_field
    trickle(connection, 100, count=heartbeats - 2)
    pause(1)
    connection.send(payload_bytes=100)
    assert settled_field(connection) == low_field  # once the one large offer is used up


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize(
    "sizes", [(300, 2000, 300), (100, 100)], ids=["different answers", "two equal answers"]
)
def test_slow_small_answers_before_a_large_one_are_no_stall(programs, sizes):
    connection = Connection(programs).connect(syn_options(0))
    low_field = settled_field(connection)
    for size in (*sizes, SEGMENT_BYTES):
        assert trickle(connection, size, count=1) == low_field
    assert settled_field(connection) == low_field


@pytest.mark.kernel("virtual-time")
def test_timeouts_after_the_node_has_dropped_a_flight_are_no_stall(programs):
    connection = Connection(programs).connect(syn_options(0))
    low_field = settled_field(connection)
    for _ in range(6):
        connection.receive(2 * SEGMENT_BYTES)
        connection.received -= 2 * SEGMENT_BYTES
        assert trickle(connection, SEGMENT_BYTES, count=1) == low_field


@pytest.mark.kernel("virtual-time")
def test_a_long_wait_on_the_node_is_no_stall(programs):
    connection = Connection(programs).connect(syn_options(0))
    low_field = settled_field(connection)
    for _ in range(6):
        connection.receive(2 * SEGMENT_BYTES, wire_bytes=3100, wait_ns=100 * MS)
        assert connection.send() == low_field
        pause(0.101)


@pytest.mark.kernel("virtual-time")
@pytest.mark.parametrize("payload_bytes", [384, SEGMENT_BYTES])
def test_a_sender_that_waits_for_each_delayed_ack_is_stalled(programs, payload_bytes):
    connection = Connection(programs).connect(syn_options(0))
    settled_field(connection)
    pause(0.1)
    for _ in range(3):
        connection.receive(payload_bytes)
        pause(0.04)
        field = connection.send()
    assert field == SOCKETS_FIELD


@pytest.mark.kernel("virtual-time")
def test_prompt_answers_and_keep_alives_are_no_stall(programs):
    connection = Connection(programs).connect(syn_options(0))
    low_field = settled_field(connection)
    for _ in range(5):
        pause(1)
        connection.send(payload_bytes=100)
        connection.receive(100)
        assert connection.send() == low_field
    for _ in range(5):
        pause(15)
        connection.receive_probe()
        assert connection.send() == low_field


def test_each_download_is_counted_under_its_treatment(programs):
    signed = Connection(programs, port=7).connect(USUAL_OPTIONS + MD5)
    for connection, treatment in (
        (Connection(programs).connect(), Treatment.BOUNDED),
        (signed, Treatment.OPTIONS),
        (Connection(programs, port=8), Treatment.UNKNOWN_SCALE),
    ):
        before = Counter(programs.read(LOOPBACK).treated_bytes)
        connection.receive(100, wire_bytes=5000)
        assert Counter(programs.read(LOOPBACK).treated_bytes) - before == {treatment: 5000}


@pytest.fixture
def sent_frames(programs):
    """Provide a function that returns the frames which the programs have sent since its last call."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK) as tap:
        tap.bind(("lo", ALL_PROTOCOLS))

        def read():
            frames = []
            with contextlib.suppress(BlockingIOError):
                while True:
                    frame, (_, _, kind, *_) = tap.recvfrom(2000)
                    frames += [frame] if kind == socket.PACKET_OUTGOING else []
            return frames

        yield read


@pytest.mark.parametrize("family", [4, 6])
def test_a_lowered_download_sends_a_keep_alive_early_and_then_rarely(programs, sent_frames, family):
    connection = Connection(programs, family=family).connect()
    connection.send()
    sent_after_kb = []
    for kilobytes in range(2, 5000, 2):
        connection.receive(2000)
        connection.send()
        if frames := sent_frames():
            assert frames == [connection.keep_alive()]
            sent_after_kb.append(kilobytes)
    assert sent_after_kb == [18, 4214]


def test_a_keep_alive_is_copied_only_from_a_plain_ack_with_a_lowered_window(programs, sent_frames):
    connection = Connection(programs).connect()
    for _ in range(20):
        connection.send(window=20)
        connection.receive()
    connection.send(payload_bytes=100)
    connection.send(FIN | ACK)
    assert sent_frames() == []


def test_a_closed_window_and_its_reopening_pass(programs):
    connection = Connection(programs).connect()
    field = settled_field(connection)
    connection.receive(field << 7)
    assert [connection.send(window=0), connection.send()] == [0, field]


def test_a_duplicate_ack_keeps_its_window_although_the_bound_has_grown(programs):
    connection = Connection(programs).connect()
    field = settled_field(connection)
    programs.lower(total_bps=1000 * M, rates=alone(Group.L2, 1000 * M))
    assert connection.send() == field
    connection.receive()
    assert connection.send() > field


@pytest.mark.parametrize(
    "options",
    [
        USUAL_OPTIONS + MD5,
        USUAL_OPTIONS + AUTHENTICATION,
        USUAL_OPTIONS + MULTIPATH,
        SEGMENT_SIZE,
        syn_options(15),
        USUAL_OPTIONS + bytes([77, 0]),
        USUAL_OPTIONS + bytes([77, 9]),
        USUAL_OPTIONS + bytes([1] * 12) + MD5,
    ],
    ids=["MD5", "AO", "MPTCP", "no SACK", "wrong scale", "no length", "too long", "too many"],
)
def test_a_connection_with_doubtful_options_is_left_alone(programs, options):
    assert settled_field(Connection(programs).connect(own=options)) == SOCKETS_FIELD
    assert settled_field(Connection(programs).connect(peers=options)) == SOCKETS_FIELD
    assert settled_field(Connection(programs).accept(own=options)) == SOCKETS_FIELD


def test_an_unseen_handshake_and_traffic_within_the_node_are_left_alone(programs):
    assert settled_field(Connection(programs)) == SOCKETS_FIELD
    for entry_device in (0, POD_INDEX):
        assert settled_field(Connection(programs, entry_device=entry_device).connect()) == SOCKETS_FIELD


def test_a_reused_port_inherits_nothing(programs):
    assert settled_field(Connection(programs, first_sequence=10**6).connect(syn_options(10))) == 3
    assert settled_field(Connection(programs).connect(syn_options(0))) == 2 * SEGMENT_BYTES
    assert settled_field(Connection(programs).connect(USUAL_OPTIONS + MD5)) == SOCKETS_FIELD


def test_a_sender_that_ignores_its_window_is_left_alone(programs):
    connection = Connection(programs).connect()
    settled_field(connection)
    for _ in range(3):
        connection.receive()
    assert settled_field(connection) == SOCKETS_FIELD


def test_a_connection_whose_data_misses_the_programs_is_left_alone(programs):
    connection = Connection(programs).connect()
    assert settled_field(connection) < SOCKETS_FIELD
    connection.received += SEGMENT_BYTES
    assert connection.send() == SOCKETS_FIELD


def test_ended_connections_free_their_entries(programs):
    for port in range(3 * QUOTA):
        connection = Connection(programs, port=port).connect()
        assert connection.send() < SOCKETS_FIELD
        connection.receive(0, [FIN | ACK, RST][port % 2])


def test_closed_connections_free_their_entries_although_the_peer_keeps_its_end_open(programs):
    for port in range(3 * QUOTA):
        connection = Connection(programs, port=port).connect()
        assert connection.send() < SOCKETS_FIELD
        connection.send(FIN | ACK)
        connection.receive(0)


def test_a_pod_at_its_quota_evicts_nothing_and_regains_the_entries_that_expire(programs):
    first = Connection(programs).connect()
    for _ in range(2):
        for port in range(2 * QUOTA):
            Connection(programs, port=port).send(SYN, options=USUAL_OPTIONS)
        assert Connection(programs, port=999).connect().send() == SOCKETS_FIELD
        programs.expire(time.monotonic() + window_programs.HANDSHAKE_S + 1)
        later = Connection(programs, port=999).connect()
        assert max(first.send(), later.send()) < SOCKETS_FIELD
        later.send(RST)


def test_a_full_table_evicts_nothing(programs):
    first = Connection(programs).connect()
    table = Map(programs.descriptors["nq_connections"])
    for device in range(100, 100 + window_programs.CONNECTIONS - 1):
        table.set(device.to_bytes(4, "little"), b"")
    assert Connection(programs, port=999).connect().send() == SOCKETS_FIELD
    assert first.send() < SOCKETS_FIELD
