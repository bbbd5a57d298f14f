/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Adjust a connection's extra time, so that the backend decides the rates and the windows do not.
 *
 * download.h computes a window from a flight time: the shortest round trip, the queue time and the extra time. One rule
 * changes the extra time, at the end of each cycle (cycle.h):
 *
 *     The flight time grows in proportion to the time that the pod has lost (due.h) while the sender was waiting for the
 *     window. It shrinks in proportion to the time that the pod has gained.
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

/* Apply the rule to the cycle that has just ended. */
static __always_inline void adjust_extra_time(const struct download *download, __u32 now)
{
	struct connection *connection = download->connection;
	const struct cycle *cycle = &connection->cycle;
	__u64 elapsed = max(ahead(now, cycle->began), 1);
	__u32 pause = max(ahead(cycle->ack_sent, cycle->began) - queue_wait(connection, elapsed), 0);
	/* The queue's data arrives during the reader's pause, so the ACK's delay shows only the rest of that pause. */
	bool has_long_pause = pause + min(queue_time(download), pause) > LONG_PAUSE;
	bool may_be_held = connection->is_at_bound && !cycle->has_paused;
	__s64 tolerated = elapsed * TOLERATED_PERCENT / 100;
	__s64 missed = may_be_held ? missed_time(download, elapsed) : 0;
	bool may_misread = may_misread_window(download, !has_long_pause && missed > tolerated);
	bool is_held = may_be_held && (!cycle->had_room || may_misread);
	/* A wait on the node can look like a pause too, but costs no time. */
	bool is_costly_pause = is_held && has_long_pause && 2 * missed > pause;
	__s64 least = least_extra_time(download, is_costly_pause ? pause : 0, now);
	/* Beside an `ingress` qdisc, the wait on the node hides in the turnaround. So there too, growth must bring speed. */
	__s64 most_lost = download->pod->has_ingress_qdisc && !may_misread ? 0 : elapsed;
	__s64 lost = is_held && !has_long_pause ? min(missed, most_lost) : 0;
	__s64 excess = connection->extra_time > 0 ? lost - tolerated : lost;
	__u64 doubling_time = max(DOUBLING_TIME, excess > 0 ? (__u64)DOUBLING_ROUND_TRIPS * connection->round_trip : 0);
	/* BPF has no signed division. */
	__s64 step = max(excess, -excess) * flight_time(download) / max(doubling_time, 2 * elapsed);

	connection->extra_time = min(max(connection->extra_time + (excess < 0 ? -step : step), least), SECOND);
	if (is_held && !has_long_pause && lost <= tolerated)
		download->pod->held_cycles++;
}

/* Take back a raised window once another namespace in the level has a part and the pod's own has none.
 *
 * The window has grown to last through a long wait on the node. That wait now ends, and the data would stand in the link's
 * queue instead. The team with the part keeps its windows, which would otherwise grow through that queue when the part ends.
 */
static __always_inline void follow_parts(const struct download *download)
{
	struct connection *connection = download->connection;
	bool is_beside_parts = download->settings->is_beside_parts;

	if (is_beside_parts && !connection->was_beside_parts)
		connection->extra_time = min(connection->extra_time, 0);
	connection->was_beside_parts = is_beside_parts;
}

/* Follow a packet of the peer that has data. */
static __always_inline void follow_data(struct __sk_buff *skb, struct segment *segment, const struct download *download)
{
	struct connection *connection = download->connection;

	__sync_fetch_and_add(&download->pod->bounded_bytes, segment->wire_bytes);
	follow_parts(download);
	if (connection->cycle.began && (__u32)segment->now - connection->cycle.began > MAX_CYCLE_TIME) {
		connection->cycle.began = 0;
		connection->extra_time = max(connection->extra_time, 0) >> 1;
	}
	if (!ends_cycle(skb, segment, connection, flight_time(download)))
		return;
	if (connection->cycle.began && segment->now < download->settings->expires)
		adjust_extra_time(download, segment->now);
	connection->cycle = (struct cycle){
		.began = segment->now,
		.first_sequence = bpf_ntohl(segment->tcp.seq),
		.wait = segment->wait,
		.level_bytes_before = download->level->bytes,
		.pod_bytes_before = download->pod->bytes,
		.bounded_bytes_before = download->pod->bounded_bytes,
	};
}
