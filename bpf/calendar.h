/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Give the packets of a fair queue departure times that do not overlap.
 *
 * Each pod's packets are spaced by that pod's own backlog. Alone, that would let the GSO packets of several pods leave
 * together and queue outside the node, and a pod that starts would send on top of the departures that others already have.
 */
#pragma once

#include "clock.h"

/* The calendar spans more than the longest backlog, which is two horizons. */
#define PERIODS_PER_HORIZON 20

/* Return a - b, or 0 if that is negative. With branches in the loop below, verifiers would follow every path through it. */
static __always_inline __s64 excess(__s64 a, __s64 b)
{
	__s64 is_negative = (a - b) >> 63;

	asm volatile("" : "+r"(is_negative));
	return (a - b) & ~is_negative;
}

/* Take `time` from the first free parts of the calendar, and return when the first of them starts. That can be up to a
 * period before `earliest`, because each period fills from its start.
 *
 * Two CPUs can take the same time. That costs only smoothness, because the queue's clock enforces the rate.
 */
VERIFIED_ONCE __s64 reserve(__u32 queue_id, __s64 now, __s64 earliest, __s64 time, __s64 horizon)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	__u64 length = (__u64)horizon / PERIODS_PER_HORIZON + 1, period;
	__s64 start, from, until, leave, last_start;
	bool is_first;

	if (!queue)
		return earliest;
	until = max(ONCE(queue->full_until), now);
	period = (__u64)max(earliest, until) / length;
	start = period * length;
	is_first = start <= until;
	leave = until = max(until, start);
	last_start = now + (PERIODS - 1) * length;
	if (start >= last_start)
		return max(earliest, leave);
	for (int i = 0; i < PERIODS && excess(last_start, start) && excess(time, 0); i++, period++) {
		__s64 *taken_until = &queue->taken_until[period % PERIODS];

		start += length;
		from = until + excess(ONCE(*taken_until), until);
		from -= excess(from, start);
		/* Move `leave` past the taken time, unless the packet has already begun. */
		leave += (from - until) & (until - leave - 1) >> 63;
		until = from + time;
		time = excess(until, start);
		until -= time;
		ONCE(*taken_until) = until;
	}
	if (is_first)
		ONCE(queue->full_until) = until;
	return leave;
}
