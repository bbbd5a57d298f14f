/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Give the packets of a fair queue departure times that do not overlap.
 *
 * Each pod's packets are spaced by that pod's own backlog. Alone, that would let the GSO packets of several pods leave
 * together and queue outside the node, and a pod that starts would send on top of the departures that others already have.
 */
#pragma once

#include "clock.h"

/* A packet can wait for most of a period, while the other pods' packets of that period leave. On a fast link with a short
 * round trip, that wait would keep a pod with a small window, such as BBR's, below its share. So the periods are shorter
 * there. On a slow link, one GSO packet would span too many of the short ones.
 */
#define PERIODS_PER_HORIZON 20
#define FAST_PERIODS_PER_HORIZON 80
#define FAST_RATE (1 << 28) /* bytes a second: about 2.1 Gbit/s */

/* The calendar spans more than the longest backlog, which is two horizons. */
#define SPANNED_HORIZONS 3

/* The verifier follows every step of a search for free time. A search that ends early costs only smoothness. */
#define SEARCHED_PERIODS 64

static __always_inline __u64 period_length(const struct fair_queue *queue, __u64 horizon)
{
	/* This has no branch, which would make the verifier follow the search twice. */
	__u64 more_periods = (ONCE(queue->is_fast) & 1) * (FAST_PERIODS_PER_HORIZON - PERIODS_PER_HORIZON);

	return horizon / (PERIODS_PER_HORIZON + more_periods) + 1;
}

static __always_inline __s64 period_of(__u32 queue_id, __s64 horizon)
{
	const struct fair_queue *queue = element(&nq_fair_queues, queue_id);

	return queue ? period_length(queue, horizon) : 0;
}

/* Return a - b, or 0 if that is negative. With branches in the loop below, verifiers would follow every path through it. */
static __always_inline __s64 excess(__s64 a, __s64 b)
{
	__s64 is_negative = (a - b) >> 63;

	asm volatile("" : "+r"(is_negative));
	return (a - b) & ~is_negative;
}

/* Return `value` if a <= b, or else 0, also without a branch. */
static __always_inline __s64 if_at_most(__s64 a, __s64 b, __s64 value)
{
	__s64 is_at_most = (a - b - 1) >> 63;

	return value & is_at_most;
}

/* Take `time` from the first free parts of the calendar, and return when the first of them starts. That can be up to a
 * period before `earliest`, because each period fills from its start.
 *
 * Example: periods last 2 ms, and a packet of 1 ms may leave from 10 ms on. It leaves at 13.5:
 *
 *   period     taken until   the packet takes   time left   leave
 *   10 to 12   12            nothing            1           12
 *   12 to 14   13.5          13.5 to 14         0.5         13.5
 *   14 to 16   15            15 to 15.5         0           13.5
 *
 * The packet is sent in one piece, so it ends at 14.5. The calendar keeps only each period's sum within the rate.
 *
 * Two CPUs can take the same time. That costs only smoothness, because the queue's clock enforces the rate.
 */
VERIFIED_ONCE __s64 reserve(__u32 queue_id, __s64 now, __s64 earliest, __s64 time, __s64 horizon)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	struct calendar *calendar = element(&nq_calendars, queue_id);
	__u64 length, period;
	__s64 start, from, until, leave, last_start;
	bool is_first;

	if (!queue || !calendar)
		return earliest;
	length = period_length(queue, horizon);
	until = max(ONCE(queue->full_until), now);
	period = (__u64)max(earliest, until) / length;
	start = period * length;
	is_first = start <= until; /* the search skips no free time, so the calendar is full up to where it ends */
	leave = until = max(until, start);
	last_start = now + SPANNED_HORIZONS * horizon;
	if (start >= last_start)
		return max(earliest, leave);
	for (int i = 0; i < SEARCHED_PERIODS && excess(last_start, start) && excess(time, 0); i++, period++) {
		__s64 *taken_until = &calendar->taken_until[period % PERIODS];
		__s64 end = start + length;

		/* The period is free from max(until, *taken_until), but at the latest from its end. */
		from = until + excess(ONCE(*taken_until), until);
		from -= excess(from, end);

		/* `until` passes `leave` once the packet has taken some time. Until then, `leave` skips what is taken. */
		leave += if_at_most(until, leave, from - until);

		/* Take what fits, and keep the rest for the next period. */
		until = from + time;
		time = excess(until, end);
		until -= time;
		ONCE(*taken_until) = until;
		start = end;
	}
	if (is_first)
		ONCE(queue->full_until) = until;
	return leave;
}
