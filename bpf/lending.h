/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Lending between the levels: measure what each level uses, and set the rate of each from what the others leave. */
#pragma once

#include "fluid.h"

#define AVERAGING_TIME (10 * MILLISECOND)

/* Each CPU reports the host's ingress in steps of this size, so that small packets write no shared memory. */
#define HOST_STEP_BYTES 4096

/* Bytes that may be between the uplink and the pods, where they look like the host's. */
#define IN_TRANSIT_BYTES (256 << 10)

/* Add this CPU's count of the host's ingress to the point, once it has changed by a step. */
static __always_inline void report_host_bytes(struct totals *totals, __u32 index)
{
	__s64 change = totals->host_bytes - totals->host_reported;
	struct point *point;

	if (change > -HOST_STEP_BYTES && change < HOST_STEP_BYTES)
		return;
	point = element(&nq_points, index);
	if (!point)
		return;
	__sync_fetch_and_add(&point->host_bytes, change);
	totals->host_reported = totals->host_bytes;
}

/* Return the host's ingress rate since the last epoch. The count falls again when packets in transit reach a pod. */
static __always_inline __u64 host_rate(struct point *point, __u64 elapsed)
{
	__s64 bytes = ONCE(point->host_bytes);
	__u64 added = clamp(bytes - point->host_seen, 0, 1LL << 33);

	point->host_seen = clamp(point->host_seen, bytes, bytes + IN_TRANSIT_BYTES);
	return added * SECOND / elapsed;
}

/* Return the rate at which a level's virtual queue was served since the last epoch. */
static __always_inline __u64 level_rate(struct point *point, int i, __s64 horizon, __s64 now, __s64 elapsed)
{
	struct backlog *level = &point->levels[i].backlog;
	__s64 backlog = max(ONCE(level->clock) - now, 0);
	__s64 served = ONCE(level->booked) - backlog;
	__u64 busy = fraction(clamp(served - point->served[i], 0, elapsed), elapsed);

	point->served[i] = forgive(level, now, horizon, point->cost[i]) ? served + backlog : served;
	return point->rate[i] * busy >> FRACTION_SHIFT;
}

/* Start a new epoch if this CPU is the first to find it due. Return the length of the last one, or 0. */
static __always_inline __s64 begin_epoch(struct point *point, __s64 now)
{
	__s64 elapsed = 0;

	bpf_spin_lock(&point->lock);
	if (now >= point->due) {
		elapsed = now - point->updated;
		point->updated = now;
		point->due = now + EPOCH;
	}
	bpf_spin_unlock(&point->lock);
	return min(elapsed, 60 * SECOND);
}

/* Return the rate that is left unused for a service, which is 0 for egress. */
static __always_inline __s64 headroom_at(__u32 point_index, __s64 now)
{
	const struct headroom *headroom = element(&nq_headroom, point_index);

	return headroom && now < headroom->expires ? headroom->rate : 0;
}

/* Return what the levels below level `i` use of their guarantees. */
static __always_inline __s64 kept_for_lower_levels(const struct point *point, const struct policy *policy, int i)
{
	__s64 kept = 0;

#pragma unroll
	for (int lower = i + 1; lower < LEVELS; lower++)
		kept += min(point->use[lower], policy->guarantee[lower]);
	return kept;
}

/* A level yields to all that the levels above it use, and to the guaranteed use of those below. */
static __always_inline bool set_rates(struct point *point, __u32 point_index, const struct policy *policy, __s64 headroom,
				      __s64 now)
{
	__s64 elapsed = begin_epoch(point, now);
	__s64 *use = point->use;
	__s64 left;
	__u64 weight;

	if (elapsed <= 0)
		return false;
	weight = fraction(elapsed, AVERAGING_TIME);
	point->host_use = average(point->host_use, host_rate(point, elapsed), weight);
#pragma unroll
	for (int i = 0; i < LEVELS; i++) {
		__u64 rate = level_rate(point, i, policy->horizon, now, elapsed);

		if (has_packets_to_leave(level_queue(point_index, i), now))
			rate = point->rate[i];
		use[i] = average(use[i], rate, weight);
	}

	left = policy->total - point->host_use - headroom;
#pragma unroll
	for (int i = 0; i < LEVELS; i++) {
		__s64 rate = clamp(left - kept_for_lower_levels(point, policy, i), policy->guarantee[i], policy->ceiling[i]);

		/* A busy level's use follows its rate at once. While an average lagged, a lower level would get a rise too. */
		if (has_packets_to_leave(level_queue(point_index, i), now))
			use[i] = max(use[i] + rate - point->rate[i], 0);
		left -= use[i];
		point->rate[i] = rate;
		ONCE(point->cost[i]) = cost_of(rate);
	}
	return true;
}

static __always_inline bool is_lending_due(__u32 point_index, __s64 now)
{
	const struct point *point = element(&nq_points, point_index);

	return point && now >= ONCE(point->due);
}

/* Recompute a point's rates and its pods' shares, unless another CPU has just done so. Return 0. */
VERIFIED_ONCE int lend(__u32 point_index, __s64 now)
{
	const struct policy *policy = element(&nq_policies, point_index);
	struct point *point = element(&nq_points, point_index);

	if (!policy || !point)
		return 0;
	if (set_rates(point, point_index, policy, headroom_at(point_index, now), now))
		for (int i = 0; i < LEVELS; i++)
			advance(level_queue(point_index, i), now, policy->horizon, policy->total >= FAST_RATE,
				ONCE(point->cost[i]));
	return 0;
}
