/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide how much a pod's senders may have in flight: its bound.
 *
 *     flight time = the shortest round trip + the queue time + the pod's extra time
 *     bound       = the total / the active pods * flight time
 *     window      = bound / the pod's active connections, and at least two segments
 *
 * The extra time is normally 0. It is adjusted after each *round* of a few windows, so that the backend decides the rates
 * and the windows do not. due.h defines a pod's due and the margin of 175%, turnaround.h a turnaround, and waits.h a wait.
 *
 *     got      = the pod's rate / its due
 *     possible = got * (window / (the shortest turnaround + wait)) / the connection's rate
 *     grown    = the latest turnaround / the turnaround before the bound grew / margin
 *
 * If one of these reaches 97%, the windows are large enough, and the extra time shrinks. The pod then has its due, or
 * would have it if its senders never paused, or takes longer for a larger window instead of getting faster. Otherwise the
 * flight time is divided by the highest of the three, but grows at most by the margin.
 *
 * Example: four pods download at a total of 10 Gbit/s, with a round trip of 0.1 ms and a queue time of 0.5 ms. Each has
 * a bound of 0.6 ms at 2.5 Gbit/s, which is 188 kB. So all of them can put at most 625 kB into the line's queue. Now three
 * of them fall to 150 Mbit/s, so that each has got 6%.
 *
 * - The first one's server pauses between its objects. Its turnaround stays 0.1 ms, so 600% are possible. Its bound stays.
 * - The second one's server paces its packets, so its turnaround is 10 ms. Its bound grows, but so does its turnaround.
 *   That ends the growth at the margin.
 * - The third one's round trip has grown to 10 ms, and stays there. So its 0.6 ms grow in each round. Near 10 ms the pod
 *   has its share again, and its packets begin to wait.
 */
#pragma once

#include "due.h"
#include "turnaround.h"

/* A round lasts for this many queue times, and until one of the pod's connections has received this many windows. So it
 * includes any pause in which that sender waits for ACKs.
 */
#define ROUND_QUEUE_TIMES 4
#define ROUND_WINDOWS 3

/* After this time, a round also ends if the windows were large enough. */
#define SERVED_ROUND_TIME (50 * MILLISECOND)

/* A longer round means that the pod was idle. It halves the extra time. */
#define MAX_ROUND_TIME SECOND

/* A bound grows once its pod has been starved for this time and this many rounds. A single slow round may span the pause
 * between two bursts, and a few short ones a service's large message or a burst's tail.
 */
#define STARVED_TIME (24 * MILLISECOND)
#define STARVED_ROUNDS 3

/* A shorter round counts in part, because a single message of a service can halve its rate. */
#define FULL_ROUND_TIME (STARVED_TIME / STARVED_ROUNDS)

/* A pod has its due from this percentage of it. */
#define ENOUGH_PERCENT 97

/* The flight time shrinks in steps of this part of itself. */
#define STEP_PART 128
#define MAX_STEPS 32

/* Check that the connection's turnaround has not merely grown with the pod's bound. That is ruled out if the bound has
 * not grown, if the timestamps say so, or if the bound has grown by half a margin more than the turnaround.
 */
static __always_inline bool trusts_turnaround(const struct download *download)
{
	const struct pod *pod = download->pod;
	__u64 bound_percent = percent(flight_time(download), pod->trusted_flight_time);
	__u64 turnaround_percent = percent(download->connection->turnaround, pod->trusted_turnaround);

	return !pod->extra_time || download->connection->has_awaited_ack ||
	       percent(bound_percent, turnaround_percent) >= (100 + MARGIN_PERCENT) / 2;
}

/* Return how sufficient this connection's window was: the highest of `got`, `possible` and `grown` above. */
static __always_inline __u64 sufficient_percent(const struct download *download, const struct round *round, __u64 elapsed)
{
	const struct connection *connection = download->connection;
	__u64 wait = max(round->byte_waits, round->byte_ack_waits) / (round->bytes ?: 1);
	__u64 possible_bytes = allowed_window(download) * elapsed / (shortest_turnaround(connection) + wait);
	__u64 speed_percent = max(percent(possible_bytes, connection->in_round.bytes), 100);
	/* A shorter turnaround than the least flight time may well grow, by the queue that the bound allows for. */
	__u64 earlier_turnaround = max(download->pod->trusted_turnaround, flight_time(download) - download->pod->extra_time);
	__u64 grown_percent = percent(connection->turnaround, earlier_turnaround * MARGIN_PERCENT / 100);

	return max(percent_of_due(download, round, elapsed, speed_percent), trusts_turnaround(download) ? 0 : grown_percent);
}

/* Count a starved round, and let the flight time grow by what the windows lack, but at most by the margin. */
static __always_inline void raise_bound(const struct download *download, __u64 sufficient, __u64 elapsed)
{
	struct pod *pod = download->pod;
	__u64 turnaround = download->connection->turnaround;
	__u64 divisor = max(sufficient, 100 * 100 / MARGIN_PERCENT);
	__u64 lacking_time = flight_time(download) * (100 - divisor) / divisor;
	__u64 counted_time = min(elapsed, FULL_ROUND_TIME);

	pod->steps = 0;
	if (trusts_turnaround(download)) {
		/* Of several starved rounds in a row, the longest turnaround counts. */
		pod->trusted_turnaround = max(pod->starved_time ? pod->trusted_turnaround : 0, turnaround);
		pod->trusted_flight_time = flight_time(download);
	}
	pod->starved_time = min(pod->starved_time + counted_time, STARVED_TIME);
	if (pod->starved_time == STARVED_TIME)
		pod->extra_time = min(pod->extra_time + lacking_time * counted_time / FULL_ROUND_TIME, MAX_ROUND_TIME);
}

/* Count a served round. Each takes one step more than the last, so that a bound soon returns from far above the need.
 * Beside other pods, a short queue takes a single step, because the pod is about to miss turns.
 */
static __always_inline void lower_bound(const struct download *download, enum queue queue)
{
	struct pod *pod = download->pod;
	bool is_shared = active(&download->level->pods) > 1;

	pod->starved_time = 0;
	pod->steps = is_shared && queue == SHORT_QUEUE ? 1 : min(pod->steps + 1, MAX_STEPS);
	pod->extra_time = max(pod->extra_time - flight_time(download) * pod->steps / STEP_PART, 0);
}

/* Begin the pod's next round, and return false if another CPU has just done so. */
static __always_inline bool end_round(const struct download *download, const struct round *round, __u64 now)
{
	struct pod *pod = download->pod;
	bool is_first;

	bpf_spin_lock(&pod->lock);
	is_first = pod->round.began == round->began;
	if (is_first)
		pod->round = (struct round){ .began = now, .level_bytes_before = download->level->bytes };
	bpf_spin_unlock(&pod->lock);
	return is_first;
}

/* Add a bounded connection's packet to its pod's round, and adjust the pod's extra time if that round is complete. */
static __always_inline void advance_round(const struct download *download, __u32 bytes, __u64 now)
{
	struct connection *connection = download->connection;
	struct pod *pod = download->pod;
	struct round round;
	__u64 got_percent;
	__s64 elapsed;
	bool has_used_windows;

	__sync_fetch_and_add(&pod->round.bounded_bytes, bytes);
	round = pod->round;
	if (connection->in_round.period != (__u32)round.began)
		age_turnarounds(connection);
	add_to_tally(&connection->in_round, round.began, bytes);
	elapsed = now - round.began;
	if (elapsed < ROUND_QUEUE_TIMES * download->settings->queue_time)
		return;
	has_used_windows = connection->in_round.bytes >= ROUND_WINDOWS * allowed_window(download);
	if (!has_used_windows && elapsed < SERVED_ROUND_TIME)
		return;

	got_percent = percent_of_due(download, &round, elapsed, 100);
	if (elapsed > MAX_ROUND_TIME) {
		if (end_round(download, &round, now))
			pod->extra_time /= 2;
	} else if (got_percent >= ENOUGH_PERCENT) {
		if (end_round(download, &round, now)) {
			pod->held_rounds++;
			lower_bound(download, queue_in(download, &round, elapsed));
		}
	} else if (has_used_windows) {
		__u64 sufficient = sufficient_percent(download, &round, elapsed);

		/* Another of the pod's connections may be held back, and needs time to use its windows too. */
		if (sufficient >= ENOUGH_PERCENT && elapsed < SERVED_ROUND_TIME)
			return;
		if (!end_round(download, &round, now))
			return;
		if (sufficient >= ENOUGH_PERCENT)
			lower_bound(download, queue_in(download, &round, elapsed));
		else
			raise_bound(download, sufficient, elapsed);
	}
}
