/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Adjust a connection's extra time, so that the backend decides the rates and the windows do not.
 *
 * download.h computes a window from the flight time. At the end of each cycle (cycle.h), adjust_extra_time() does this:
 *
 *     flight = the shortest round trip + the queue time + extra
 *     lost   = the time that the pod has missed in the cycle (due.h) if the sender was held by its window, and else 0
 *     excess = lost - 3% of the cycle if extra is positive, and else lost
 *     step   = flight * excess / the doubling time
 *     extra  = extra + step, but at least what the reader's pauses need (pauses.h), and at most a second
 *
 * So a window grows in proportion to the time that its pod has lost, and shrinks in proportion to the time that it has gained.
 *
 * Example: four pods download at a total of 10 Gbit/s, with a round trip of 0.1 ms and a queue time of 0.5 ms. Each has
 * a bound of 0.6 ms at 2.5 Gbit/s, which is 188 kB. So all of them can put at most 625 kB into the link's queue. Now three
 * of them fall to 150 Mbit/s, and lose 94% of their time.
 *
 * - The first one's server pauses between its objects, and the second one's paces its packets. Neither waits for its
 *   window, so these windows stay as they are.
 * - The third one's round trip has grown to 10 ms. Its window grows in each cycle, until the pod has its share again.
 *
 * The extra time is negative if the shortest round trip is too long, because the link's queue has never been empty. The
 * pod then gets more than its due, so its windows shrink until that queue has drained.
 */
#pragma once

#include "cycle.h"
#include "due.h"
#include "pauses.h"

/* A raised window may lose this part of the time. So it shrinks again when it is no longer needed. */
#define TOLERATED_PERCENT 3

/* Losing this much time doubles the flight time. One cycle raises it by at most half, because the effect comes late. */
#define DOUBLING_TIME (8 * MILLISECOND)

/* It also takes this many round trips. A pod loses a round trip between two objects, which must raise no window much. */
#define DOUBLING_ROUND_TRIPS 8

/* At a connection's equal part of the level's rate, a cycle outlasts the flight time, because the rate counts headers and a
 * window does not. This part of the path's time allows for that, so a round trip that is too long can still be corrected.
 */
#define OVERHEAD_PART 8

/* A sender whose turnaround takes more flight times uses only a small part of its window. */
#define NEEDY_FLIGHTS 4

/* A longer cycle means that the connection has rested, and its 32-bit times may have wrapped. It halves the extra time. */
#define MAX_CYCLE_TIME (4 * SECOND)

/* A sender that has had room for this many slow cycles in a row is past its slow start. */
#define SLOW_CYCLES 8

/* Check whether a sender that seems to have room may yet be held, because it misreads the window's scale. It then gets
 * faster with a larger window, so its turnaround may grow by a quarter and by half as much as the window. A sender that
 * paces its data takes longer in step with the window instead, which ends the growth at 150%.
 */
static __always_inline bool may_misread_window(const struct download *download, bool is_slow)
{
	struct connection *connection = download->connection;
	__u64 unraised_time = (__u64)connection->round_trip + download->settings->queue_time;
	__u64 allowed_percent = 125 + 50 * max(connection->extra_time, 0) / unraised_time;

	if (connection->extra_time <= 0) {
		connection->slow_cycles = is_slow ? connection->slow_cycles + 1 : 0;
		connection->unraised_turnaround = connection->turnaround;
	}
	return connection->slow_cycles >= SLOW_CYCLES &&
	       100ULL * connection->turnaround <= allowed_percent * connection->unraised_turnaround;
}

/* Return the pod's lost time, as far as this connection should make up for it. A connection with less than its equal part
 * of the level's rate does not shrink below its formula, because the surplus is then another connection's.
 */
static __always_inline __s64 missed_time(const struct download *download, __s64 elapsed)
{
	__s64 equal_cycle_time = flight_time(download) + path_time(download) / OVERHEAD_PART;
	__s64 most_gained = download->connection->extra_time > 0 ? elapsed : max(equal_cycle_time - elapsed, 0);

	return min(max(lost_time(download, elapsed), -min(most_gained, elapsed)), elapsed);
}

/* What a cycle has shown. */
struct outcome {
	__s64 lost;
	__u32 costly_pause; /* a long pause of the reader that has cost its pod time, or 0 */
	bool is_held;       /* the sender has waited for the window, and not for the reader */
};

static __always_inline __s64 tolerated_time(__u64 elapsed)
{
	return elapsed * TOLERATED_PERCENT / 100;
}

static __always_inline struct outcome judge_cycle(const struct download *download, __u64 elapsed)
{
	const struct connection *connection = download->connection;
	const struct cycle *cycle = &connection->cycle;
	__u32 pause = max(ahead(cycle->ack_sent, cycle->began) - queue_wait(connection, elapsed), 0);
	/* The queue's data arrives during the reader's pause, so the ACK's delay shows only the rest of that pause. */
	bool has_long_pause = pause + min(queue_time(download), pause) > LONG_PAUSE;
	bool may_have_waited = connection->is_at_bound && !cycle->has_paused;
	__s64 missed = may_have_waited ? missed_time(download, elapsed) : 0;
	bool may_misread = may_misread_window(download, !has_long_pause && missed > tolerated_time(elapsed));
	bool has_waited = may_have_waited && (!cycle->had_room || may_misread);
	/* Beside an `ingress` qdisc, the wait on the node hides in the turnaround. So there too, growth must bring speed. */
	__s64 most_lost = download->pod->has_ingress_qdisc && !may_misread ? 0 : elapsed;
	bool is_held = has_waited && !has_long_pause;

	return (struct outcome){
		.lost = is_held ? min(missed, most_lost) : 0,
		/* A wait on the node can look like a pause too, but costs no time. */
		.costly_pause = has_waited && has_long_pause && 2 * missed > pause ? pause : 0,
		.is_held = is_held,
	};
}

/* Return the excess that doubles the flight time. */
static __always_inline __u64 doubling_time(const struct connection *connection, __s64 excess, __u64 elapsed)
{
	__u64 round_trips = excess > 0 ? (__u64)DOUBLING_ROUND_TRIPS * connection->round_trip : 0;

	return max(max(DOUBLING_TIME, round_trips), 2 * elapsed);
}

/* BPF has no signed division. */
static __always_inline __s64 divide(__s64 dividend, __u64 divisor)
{
	__s64 quotient = (__u64)max(dividend, -dividend) / divisor;

	return dividend < 0 ? -quotient : quotient;
}

/* Apply the formulas to the cycle that has just ended. */
static __always_inline void adjust_extra_time(const struct download *download, const struct segment *segment)
{
	struct connection *connection = download->connection;
	__u64 elapsed = max(ahead(segment->now, connection->cycle.began), 1);
	struct outcome outcome = judge_cycle(download, elapsed);
	__s64 excess = connection->extra_time > 0 ? outcome.lost - tolerated_time(elapsed) : outcome.lost;
	__s64 step = divide(flight_time(download) * excess, doubling_time(connection, excess, elapsed));
	__s64 least = least_extra_time(download, segment, outcome.costly_pause);

	connection->extra_time = min(max(connection->extra_time + step, least), SECOND);
	if (outcome.is_held && outcome.lost <= tolerated_time(elapsed))
		download->pod->held_cycles++;
}

/* Check whether the sender has waited for its window in the cycle that has just ended, or has used much of it. */
static __always_inline bool needs_window(const struct download *download)
{
	const struct connection *connection = download->connection;

	return !(connection->cycle.had_room | connection->cycle.has_paused) |
	       (connection->turnaround < NEEDY_FLIGHTS * flight_time(download));
}

/* End the cycle of the connection whose packet is in hand, begin the next, and return 0.
 *
 * The verifier checks a global function once, and not on every path that leads to it. Linux 5.10 passes it no pointers.
 */
__noinline int next_cycle(void)
{
	const struct segment *segment = only_entry(&nq_segment);
	struct connection *connection;
	struct download download;

	if (!segment || !find_pod(segment, &download))
		return 0;
	download.connection = connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (!connection)
		return 0;
	note_link_bytes(connection);
	if (connection->cycle.began && segment->now < download.settings->expires) {
		adjust_extra_time(&download, segment);
		connection->is_needy = needs_window(&download);
	}
	connection->cycle = (struct cycle){
		.began = segment->now,
		.first_sequence = bpf_ntohl(segment->tcp.seq),
		.wait = segment->wait,
		.link_bytes_before = connection->link_bytes,
		.level_bytes_before = download.level->bytes,
		.pod_bytes_before = download.pod->bytes,
		.bounded_bytes_before = download.pod->bounded_bytes,
	};
	return 0;
}

/* Follow a packet of the peer that has data. */
static __always_inline void follow_data(struct __sk_buff *skb, struct segment *segment, const struct download *download)
{
	struct connection *connection = download->connection;

	__sync_fetch_and_add(&download->pod->bounded_bytes, segment->wire_bytes);
	if (connection->cycle.began && (__u32)segment->now - connection->cycle.began > MAX_CYCLE_TIME) {
		connection->cycle.began = 0;
		connection->is_needy = false;
		connection->extra_time = max(connection->extra_time, 0) >> 1;
	}
	if (ends_cycle(skb, segment, connection, flight_time(download)))
		next_cycle();
}
