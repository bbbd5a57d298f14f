/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Virtual clocks. A clock is the time at which a virtual queue will be empty. */
#pragma once

#include "maps.h"

#define ONCE(field) (*(volatile typeof(field) *)&(field))

/* The verifier checks a global function once, not on every path that leads to it. Linux 5.10 passes it only scalars and
 * the skb, which a kernel recognises only if it has BTF.
 */
#define VERIFIED_ONCE __noinline

#define MILLISECOND 1000000LL
#define SECOND (1000 * MILLISECOND)

/* The levels' rates and the pods' shares are recomputed this often. */
#define EPOCH MILLISECOND

/* Fractions have this many bits. */
#define FRACTION_SHIFT 12
#define WHOLE (1 << FRACTION_SHIFT)

/* Data fills a level or a shared limit for up to two horizons, and the packets that skip its queue for this many. */
#define MAX_HORIZONS 3

/* A cost is nanoseconds per byte with this many fractional bits, so that a packet needs no division. */
#define COST_SHIFT 20

/* More than a few CPUs can book at one instant, with the largest GSO packets. */
#define MAX_BURST_BYTES (1 << 20)

/* A budget that was spent at a very low rate recovers within this time. */
#define MAX_DEBT (10 * SECOND)

static __always_inline __s64 min(__s64 a, __s64 b)
{
	return a < b ? a : b;
}

static __always_inline __s64 max(__s64 a, __s64 b)
{
	return a > b ? a : b;
}

static __always_inline __s64 clamp(__s64 value, __s64 low, __s64 high)
{
	return min(max(value, low), high);
}

static __always_inline __u64 fraction(__u64 part, __u64 whole)
{
	return min((part << FRACTION_SHIFT) / whole, WHOLE);
}

static __always_inline __s64 average(__u64 old, __u64 sample, __u64 weight)
{
	return (old * (WHOLE - weight) + sample * weight) >> FRACTION_SHIFT;
}

static __always_inline __u64 cost_of(__u64 rate)
{
	return ((__u64)SECOND << COST_SHIFT) / rate;
}

static __always_inline __s64 time_of(__u64 bytes, __u64 cost)
{
	return (bytes * cost + (1 << (COST_SHIFT - 1))) >> COST_SHIFT;
}

/* Move a time forward to `later`, unless it is already there. */
static __always_inline void raise_to(__s64 *time, __s64 later)
{
	if (ONCE(*time) < later)
		ONCE(*time) = later;
}

/* Add time to a clock, which first catches up with `floor`.
 *
 * The plain store can lose another CPU's booking, but only while the queue is empty. Compare-and-swap would need
 * Linux 5.12.
 */
static __always_inline void book(__s64 *clock, __s64 floor, __s64 time)
{
	if (ONCE(*clock) < floor)
		ONCE(*clock) = floor + time;
	else
		__sync_fetch_and_add(clock, time);
}

/* Take time from a budget that saves up at most `burst`. Return false if the budget is spent. */
static __always_inline bool spend(__s64 *budget, __s64 now, __s64 burst, __s64 time)
{
	if (ONCE(*budget) > now)
		return false;
	book(budget, now - burst, min(time, MAX_DEBT));
	return true;
}

/* Add time to a clock, and check whether it is at most `burst` ahead of `now`.
 *
 * Time that does not fit counts too, so a sender above the rate gets nothing rather than the rate. It counts only up to
 * a second burst, so the sender recovers soon after it slows down.
 */
static __always_inline bool conforms(__s64 *clock, __s64 now, __s64 time, __s64 burst)
{
	__s64 lead = max(ONCE(*clock) - now, 0) + time;

	ONCE(*clock) = now + min(lead, 2 * burst);
	return lead <= burst;
}

/* Check whether a backlog can only have been booked at a far lower rate, and so should be forgiven. */
static __always_inline bool is_stale(__s64 backlog, __s64 horizon, __u64 cost)
{
	return backlog > 2 * horizon + time_of(MAX_BURST_BYTES, cost);
}

/* Empty a stale backlog of a level or a shared limit, and return whether it was. */
static __always_inline bool forgive(struct backlog *backlog, __s64 now, __s64 horizon, __u64 cost)
{
	if (!is_stale(ONCE(backlog->clock) - now - (MAX_HORIZONS - 2) * horizon, horizon, cost))
		return false;
	ONCE(backlog->clock) = now;
	return true;
}
