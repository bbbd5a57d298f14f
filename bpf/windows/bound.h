/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide how much a pod's senders may have in flight: its bound.
 *
 *     flight time = the shortest round trip + the queue time + the pod's extra time
 *     bound       = the total / the active pods * flight time
 *     window      = bound / the pod's active connections, and at least two segments
 *
 * The extra time is normally 0. It is adjusted after each round, so that the backend decides the rates and the windows
 * do not. percent_of_due() says what is due to a pod, and turnaround.h what a turnaround is.
 *
 *     got      = the pod's rate / its due
 *     possible = got * (window / (turnaround + wait on the node)) / the connection's rate
 *
 * So `possible` is what the pod would have got if its senders and readers had never paused. While both are too low, the
 * windows starve the pod, and its flight time is divided by the higher one. Otherwise the extra time shrinks.
 *
 * Example: four pods download at a total of 10 Gbit/s, with a round trip of 0.1 ms and a queue time of 0.5 ms. Each has
 * a bound of 0.6 ms at 2.5 Gbit/s, which is 188 kB. So all of them can put at most 625 kB into the line's queue.
 *
 * - One pod's server slows down to 150 Mbit/s. That is 6% of the pod's due, but 188 kB in each turnaround of 0.1 ms would
 *   be 600%. So the bound stays.
 * - Another pod's round trip grows to 10 ms, and its rate also falls to 150 Mbit/s. No more is possible, so its 0.6 ms
 *   double in each round. Near 10 ms it has its share again, and its packets begin to wait.
 */
#pragma once

#include "census.h"
#include "turnaround.h"

/* A round lasts for this many queue times, and until one of the pod's connections has received this many windows. So it
 * includes any pause in which that sender waits for ACKs.
 */
#define ROUND_QUEUE_TIMES 4
#define ROUND_WINDOWS 3

/* A round also ends after the first time if the pod has had its due, and after the second in any case. */
#define SERVED_ROUND_TIME (50 * MILLISECOND)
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

/* Of several equal pods, one is always a little faster in a single epoch. So only this much of its rate is due. */
#define FASTEST_PERCENT 93

/* A pod has waited if its bytes spent this part of their flight time on the node. One queue time is enough too, because
 * the ebpf backend's early drops allow little more, however large the bound is.
 */
#define WAITING_PART 4

/* A short queue must last this many queue times, because a few GSO packets also meet on a link with room. */
#define SHORT_QUEUE_TIMES 4

/* A backend serves a pod one GSO packet at a time. So only a longer queue shows that the pod misses no turn. */
#define STANDING_BYTES (96 << 10)

/* A pod is also starved if the bounded connections have less than this percentage of its traffic. Its other traffic,
 * such as QUIC, fills the pod's queue, through which small windows would get almost nothing.
 */
#define MIN_BOUNDED_PERCENT 75

/* The flight time shrinks in steps of this part of itself. */
#define STEP_PART 128
#define MAX_STEPS 32

static __always_inline __u64 flight_time(const struct download *download)
{
	return (__u64)download->connection->round_trip + download->settings->queue_time + download->pod->extra_time;
}

/* Return the connection's equal part of its pod's bound, in bytes. */
static __always_inline __u64 allowed_window(const struct download *download)
{
	__u64 bound = download->settings->total_rate * flight_time(download) / MILLISECOND / active(&download->level->pods);

	return max(bound / active(&download->pod->connections), MIN_SEGMENTS * download->connection->segment_bytes);
}

/* How much a pod's data waited on the node in a round. */
enum queue { NO_QUEUE, SHORT_QUEUE, STANDING_QUEUE };

static __always_inline enum queue queue_in(const struct download *download, const struct round *round, __u64 elapsed)
{
	__u64 mean_wait = round->byte_waits / (round->bytes ?: 1);
	__u64 mean_backlog = round->byte_waits / elapsed; /* Little's law */
	__u64 part_of_flight = flight_time(download) / WAITING_PART;
	__u64 queue_time = download->settings->queue_time;

	if (mean_wait > min(part_of_flight, queue_time) && mean_backlog > STANDING_BYTES)
		return STANDING_QUEUE;
	return mean_wait > min(part_of_flight, SHORT_QUEUE_TIMES * queue_time) ? SHORT_QUEUE : NO_QUEUE;
}

/* Return the percentage of its due that the pod got in a round. The pod lacks something in three cases:
 *
 * - L2 as a whole could have had more, unless the pod waited: then the cause is its limit, headroom or another level.
 * - It had less than L2's fastest pod, unless it missed no turn.
 * - Its other traffic crowded out the bounded connections.
 */
static __always_inline __u64 percent_of_due(const struct download *download, const struct round *round, __u64 elapsed)
{
	enum queue queue = queue_in(download, round, elapsed);
	__u64 level_bytes = download->level->bytes - round->level_bytes_before;
	__u64 of_level = percent(level_bytes, download->settings->level_rate * elapsed / MILLISECOND);
	__u64 fastest_bytes = download->level->most_in_last_epoch * elapsed >> EPOCH_SHIFT;
	__u64 of_fastest = percent(round->bytes, fastest_bytes * FASTEST_PERCENT / 100);
	__u64 of_pod = percent(round->bounded_bytes, round->bytes * MIN_BOUNDED_PERCENT / 100);

	return min(of_pod, min(queue == NO_QUEUE ? of_level : 100, queue == STANDING_QUEUE ? 100 : of_fastest));
}

/* Return the percentage of its due that the pod would have got if this connection had never paused. */
static __always_inline __u64 possible_percent(const struct download *download, const struct round *round,
					      __u64 got_percent, __u64 elapsed)
{
	struct connection *connection = download->connection;
	__u64 turnaround = take_turnaround(connection);
	__u64 possible_bytes;

	if (!turnaround) /* the sender has not even filled its window */
		return 100;
	possible_bytes = allowed_window(download) * elapsed / (turnaround + round->byte_waits / (round->bytes ?: 1));
	return max(got_percent, got_percent * possible_bytes / (connection->in_round.bytes ?: 1));
}

/* Count a starved round. Let the flight time grow by what the pod lacks, to at most twice its length. */
static __always_inline void raise_bound(const struct download *download, __u64 got_percent, __u64 elapsed)
{
	struct pod *pod = download->pod;
	__u64 divisor = max(got_percent, 50);
	__u64 lacking_time = flight_time(download) * (100 - divisor) / divisor;
	__u64 counted_time = min(elapsed, FULL_ROUND_TIME);

	pod->steps = 0;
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
	add_to_tally(&connection->in_round, round.began, bytes);
	elapsed = now - round.began;
	if (elapsed < ROUND_QUEUE_TIMES * download->settings->queue_time)
		return;
	has_used_windows = connection->in_round.bytes >= ROUND_WINDOWS * allowed_window(download);
	if (!has_used_windows && elapsed < SERVED_ROUND_TIME)
		return;

	got_percent = percent_of_due(download, &round, elapsed);
	if (elapsed > MAX_ROUND_TIME) {
		if (end_round(download, &round, now))
			pod->extra_time /= 2;
	} else if (got_percent >= ENOUGH_PERCENT) {
		if (end_round(download, &round, now)) {
			pod->held_rounds++;
			lower_bound(download, queue_in(download, &round, elapsed));
		}
	} else if (has_used_windows && end_round(download, &round, now)) {
		got_percent = possible_percent(download, &round, got_percent, elapsed);
		if (got_percent >= ENOUGH_PERCENT)
			lower_bound(download, queue_in(download, &round, elapsed));
		else
			raise_bound(download, got_percent, elapsed);
	}
}
