/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Keep the standing queues of greedy pods short while a service needs that, by dropping single packets early.
 *
 * TCP fills any queue, so greedy pods hold the departure times of the next 20 to 30 ms, and those cannot be recalled. A
 * large reply of a service can only wait for them, or leave on top of them and queue outside the node. A shorter
 * horizon is no cure, because bursts and far senders need a long queue for a while. So, like CoDel, this lets any
 * backlog form, and acts only on one that stands.
 *
 * Example: at 10 Gbit/s, four pods upload and wait 30 ms, and a service turns busy. Each of the four loses a packet 20 ms
 * later, and further ones after gaps of 100, 50, 25, 12 and then 10 ms. Within a second they wait about 1 ms, and lose a
 * packet only now and then. The service's replies wait as little.
 *
 * A short queue costs a sender with a long round trip some of its rate. So nothing is dropped early without a service
 * that gains from it (services.h).
 */
#pragma once

#include "demand.h"
#include "packet.h"
#include "services.h"
#include "thin.h"

/* A pod's backlog is long if it exceeds both of these. With less than a GSO packet waiting, a loss would leave the
 * link idle.
 */
#define TARGET_WAIT (MILLISECOND / 2)
#define TARGET_BYTES (64 << 10)

/* A backlog stands once it has been long for this time. */
#define STANDING_TIME (20 * MILLISECOND)

/* The gap after the first drop gives a far sender time to react. It then halves with each drop, down to a time and a
 * number of packets. So a sender that ignores drops, such as BBR, loses at most 3%.
 */
#define FIRST_DROP_GAP (100 * MILLISECOND)
#define MIN_DROP_GAP (10 * MILLISECOND)
#define MIN_DROP_GAP_PACKETS 32

/* Check for bulk data that waits. An overloading pod ignores drops, and needs its long queue. */
static __always_inline bool may_drop_early(const struct packet *packet)
{
	if (!packet->min_wait || packet->is_policed || packet->is_overloading)
		return false;
	return packet->bytes >= FULL_PACKET_BYTES && !packet->is_thin && !packet->is_within_minimum;
}

/* Only the level's own backlog and delay count, so the queue of a limit stays as long as it is. */
static __always_inline bool has_long_backlog(const struct member *member, __s64 served, __s64 now, __u64 cost)
{
	return member && ONCE(member->departure) - now > TARGET_WAIT &&
	       ONCE(member->finish) - served > time_of(TARGET_BYTES, cost);
}

/* Check whether to drop a packet early. `slot` is the one whose share of the level it uses. */
VERIFIED_ONCE int drops_early(__u32 queue_id, __u32 slot, __s64 now, __u32 bytes)
{
	__u32 point_index = queue_id / LEVEL_QUEUES_PER_POINT;
	const struct policy *policy = element(&nq_policies, point_index);
	const struct fair_queue *fair_queue = element(&nq_fair_queues, queue_id);
	struct queue *queue = element(&nq_queues, index_of(slot, point_index & 1));
	struct point *point = element(&nq_points, point_index);
	__u64 level = level_index(queue_id % LEVEL_QUEUES_PER_POINT), cost, weight;
	enum demand demand;
	__s64 time_at_share;

	/* A user who sets the horizon has chosen when packets are dropped. */
	if (!policy || !fair_queue || !queue || !point || policy->explicit_horizon)
		return false;
	cost = ONCE(point->cost[level]);
	weight = weight_of(queue_id, slot) ?: 1;
	time_at_share = (__u64)min(time_of(bytes, cost), MAX_DEBT) * UNIT_WEIGHT / weight * slowdown(fair_queue, weight) >>
			FRACTION_SHIFT;

	demand = lasting_demand(queue_id, slot, ONCE(fair_queue->served), time_of(MESSAGE_BYTES, cost));
	if (demand == BURSTING)
		note_burst(&point->levels[level], queue, slot, now);
	if (demand == GREEDY)
		note_greed(&point->levels[level], queue, slot, now, time_at_share);

	/* The backlog stands only while every packet finds a reason to shorten it. */
	if (demand != GREEDY || !yields_to_service(point, policy, level, now) ||
	    !has_long_backlog(member_of(queue_id, slot), ONCE(fair_queue->served), now, cost)) {
		ONCE(queue->drop_at) = now + STANDING_TIME;
		ONCE(queue->drop_gap) = FIRST_DROP_GAP;
	}
	if (now < ONCE(queue->drop_at))
		return false;
	ONCE(queue->drop_at) = now + max(ONCE(queue->drop_gap), max(MIN_DROP_GAP, MIN_DROP_GAP_PACKETS * time_at_share));
	ONCE(queue->drop_gap) >>= 1;
	return true;
}
