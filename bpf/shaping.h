/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide when a packet leaves, or that it is dropped.
 *
 * shape() is the entry point, at the end of this file. It takes a classified packet through these steps:
 *
 *   - Once an epoch, recompute the levels' rates and the pods' shares (lending.h, fluid.h).
 *   - Find the earlier packet that this one must not overtake (follow(), thin.h).
 *   - Drop the packet if its slot already fills too much of fq (crowding.h).
 *   - Find its wait, and charge its clocks (admit()). It passes these in order, and leaves at the latest of them:
 *       its rule's maximum, and its pod's limit and packet rate (limits.h)
 *       the limit that its namespace shares (shared_limits.h)
 *       its level (levels.h)
 *   - Apply the wait: stamp the packet for fq (departure.h), or delay the pod's replies instead (hold.h).
 *   - Count the packet.
 */
#pragma once

#include <linux/pkt_cls.h>

#include "early_drops.h"
#include "hold.h"
#include "lending.h"
#include "levels.h"
#include "limits.h"
#include "segments.h"
#include "shared_limits.h"
#include "slow_flows.h"
#include "thin.h"

/* Equal to TCX_NEXT: the other programs and filters on the hook still run. */
#define PASS TC_ACT_UNSPEC

/* Note a limit's wait for the packet, and return false if that wait is DROP. */
static __always_inline bool waits_for(struct packet *packet, __s64 wait)
{
	packet->limit_wait = clamp(wait, packet->limit_wait, MAX_MIN_WAIT);
	packet->min_wait = max(packet->min_wait, packet->limit_wait);
	return wait != DROP;
}

/* Charge the packet to all its clocks and return its delay, or return DROP and charge no limit or level.
 *
 * So the limits are only asked at first, and are charged at the end, when nothing can drop the packet any more.
 * Each step is a function that is called from here, because the frames of nested calls may take only 512 bytes together.
 */
VERIFIED_ONCE __s64 admit(__u32 point_index, PACKET_WORDS)
{
	struct packet copy = packet_of(first, second, third, fourth), *packet = &copy;
	__s64 wait = 0, own_wait = 0, level_wait = 0, turn = 0;
	const struct slot *slot, *pod;

	keep_in_memory(packet);
	slot = element(&nq_slots, index_of(packet->slot, point_index & 1));
	pod = packet->pod == packet->slot ? slot : element(&nq_slots, index_of(packet->pod, point_index & 1));
	if (!slot || !pod)
		return 0;

	/* 1. Ask the maximum of the packet's rule. A packet within the rule's minimum skips the queues below. */
	if (slot->parent && !waits_for(packet, wait = rule_wait(point_index, WORDS_OF(packet))))
		return DROP;
	if (slot->minimum_cost)
		packet->is_within_minimum = spend_minimum(point_index, packet->slot, packet->now, packet->bytes);

	/* 2. Ask the pod's limit and packet rate. */
	if (pod->limit_cost || pod->has_extras)
		own_wait = pod_wait(point_index, WORDS_OF(packet));
	if (waits_for(packet, own_wait) && packet->has_level) {
		__u32 sharer = sharer_of(packet->slot, slot, pod);
		__s64 shared_backlog;

		/* 3. A greedy pod loses a packet now and then, if a service needs a short queue (early_drops.h). */
		if (may_drop_early(packet) &&
		    drops_early(level_queue(point_index, slot->level), sharer, packet->now, packet->bytes))
			return DROP;

		/* 4. Ask the shared limit for the packet's turn. Its calendar adds to that wait only in step 6, so the
		 * level gets a generous estimate. Otherwise it would keep rate for a pod that the shared limit holds back.
		 */
		if (slot->has_shared_limit) {
			shared_backlog = advance_shared(point_index, packet->slot, packet->now);
			turn = find_shared_turn(point_index, WORDS_OF(packet));
			if (!waits_for(packet, turn))
				return DROP;
			packet->limit_wait = clamp(2 * shared_backlog, packet->limit_wait, MAX_MIN_WAIT);
		}

		/* 5. The level is the last that can drop the packet, so it is asked and charged in one step. */
		level_wait = enter_level(level_queue(point_index, slot->level) * SLOTS + sharer, WORDS_OF(packet));
		if (level_wait == DROP)
			return DROP;

		/* 6. Charge the shared limit, which gives the packet a departure time from its turn on. */
		if (slot->has_shared_limit) {
			packet->limit_wait = min(max(wait, own_wait), MAX_MIN_WAIT);
			wait = max(wait, take_shared_turn(turn * (1 << POINT_BITS) + point_index, WORDS_OF(packet)));
		}
	}

	/* 7. Count whether the pod's limit held the packet back, for `explain`. Then charge the rule and the pod. */
	if (own_wait)
		count_limit_hit(index_of(packet->pod, point_index & 1), packet->segments, own_wait, level_wait,
				packet->is_policed);
	if (own_wait == DROP)
		return DROP;
	if (slot->parent)
		charge_rule(index_of(packet->slot, point_index & 1), packet->now, packet->bytes);
	if (pod->limit_cost || pod->has_extras)
		charge_pod(index_of(packet->pod, point_index & 1), packet->now, packet->bytes, packet->segments);
	return max(max(wait, own_wait), level_wait);
}

/* A slot's data keeps its order; control frames need not, and ACKs follow only their own flow. */
static __always_inline bool keeps_order(const struct packet *packet)
{
	return !packet->is_ack && !packet->may_overtake && packet->slot != SLOT_CONTROL;
}

/* Set how long a packet must wait for its slot's earlier packets, and return that. */
static __always_inline __s64 follow(struct __sk_buff *skb, struct packet *packet, const struct queue *queue,
				    enum direction direction)
{
	__s64 last = ONCE(queue->last), after;

	if (last <= packet->now)
		return 0;
	if (packet->is_ack) {
		after = find_ack_predecessor(index_of(packet->slot, direction), bpf_get_hash_recalc(skb));
		return max(after - packet->now, 0);
	}
	if (!keeps_order(packet))
		return 0;
	after = find_predecessor(index_of(packet->slot, direction), bpf_get_hash_recalc(skb), packet->bytes, packet->now);
	packet->is_thin = after < last;
	packet->min_wait = clamp(after - packet->now, 0, MAX_MIN_WAIT);
	return max(after - packet->now, 0);
}

/* Check whether a packet will wait behind others of its slot. */
static __always_inline bool joins_backlog(const struct packet *packet, const struct queue *queue, __s64 order_wait)
{
	if (!packet->is_ack || order_wait)
		return order_wait && !packet->is_thin;
	/* Any other bare ACK waits only for a packet rate, or once its budget in the level or under the limit is spent. */
	return max(ONCE(queue->packets), max(ONCE(queue->level_acks), ONCE(queue->limit_acks))) > packet->now;
}

/* Return the packet's departure time, or 0 for now. */
static __always_inline __s64 departure(struct __sk_buff *skb, const struct packet *packet, enum direction direction,
				       __s64 wait)
{
	if (!wait)
		return 0;
	if (keeps_order(packet))
		note_departure(index_of(packet->slot, direction), bpf_get_hash_recalc(skb),
			       packet->is_thin ? 0 : packet->bytes, packet->now + wait);
	return packet->now + wait;
}

static __always_inline void count(struct counters *counters, __u32 bytes, __u32 segments, __s64 wait)
{
	if (wait == DROP) {
		counters->drops += segments;
		counters->dropped_bytes += bytes;
		return;
	}
	counters->bytes += bytes;
	counters->packets += segments;
	if (wait)
		counters->delayed += segments;
}

/* Shape and count a packet, and return the verdict. `can_stamp` is false on a hook that no qdisc follows, where
 * MODE_EDT works like MODE_HOLD. Before a pod's device with fq, MODE_HOLD works like MODE_EDT.
 */
static __always_inline int shape(struct __sk_buff *skb, struct packet *packet, __u32 domain, enum direction direction,
				 bool can_stamp)
{
	__u32 point_index = index_of(domain, direction);
	const struct policy *policy = element(&nq_policies, point_index);
	struct totals *totals = element(&nq_totals, point_index);
	const struct slot *slot = resolve(&packet->slot, direction);
	struct queue *queue = element(&nq_queues, index_of(packet->slot, direction));
	struct counters *counters = element(&nq_counters, index_of(packet->slot, direction));
	__u32 segments = count_segments(skb, packet->header_bytes);
	__s64 wait = 0, order_wait = 0;
	__u64 level, mode;

	if (!policy || !totals || !slot || !queue || !counters)
		return PASS;
	keep_in_memory(packet);
	level = ONCE(slot->level);

	/* The uplink has counted all ingress as the host's. This packet has reached a slot, so it is not (lending.h). */
	if (direction == RX && !packet->skips_level) {
		totals->host_bytes -= packet->bytes;
		report_host_bytes(totals, point_index);
	}

	mode = policy->mode;
	if (mode != MODE_OFF) {
		packet->now = bpf_ktime_get_ns();
		packet->horizon = policy->horizon;
		packet->segments = segments;
		packet->is_policed = mode == MODE_POLICE;
		packet->is_overloading = slot->is_overloading && mode == MODE_HOLD;
		/* The host's slow flows, such as DNS, pass its uploads. */
		if (direction == TX && (packet->slot == SLOT_HOST || packet->slot == SLOT_CRITICAL) && !packet->is_ack)
			packet->is_within_minimum = packet->may_overtake = is_slow_flow(
				point_index, packet->slot, bpf_get_hash_recalc(skb), skb->wire_len, packet->now);
		packet->pod = slot->parent ?: packet->slot;
		packet->has_level = policy->total && !packet->skips_level;

		/* Bring the rates up to date, and find the packet's wait. */
		if (packet->has_level && is_lending_due(point_index, packet->now))
			lend(point_index, packet->now);
		order_wait = follow(skb, packet, queue, direction);
		if (joins_backlog(packet, queue, order_wait) && crowds_fq(point_index, packet->slot, packet->now))
			wait = DROP;
		else
			wait = admit(point_index, WORDS_OF(packet));
	}

	/* Apply the wait. A policer has only its drops, so a packet that it admits does not wait. */
	if (wait != DROP && (mode == MODE_EDT || mode == MODE_HOLD)) {
		__s64 leave = departure(skb, packet, direction, max(wait, order_wait));

		if (direction == RX)
			packet->wait = min(max(wait, order_wait), MAX_MIN_WAIT);
		if (can_stamp && (mode == MODE_EDT || packet->must_wait || (leave && has_fq(skb)))) {
			stamp(skb, packet, leave);
			if (leave)
				count_waiting(index_of(packet->slot, direction), leave);
		} else if (direction == RX && (leave || has_holds(packet->pod))) {
			hold_connection(skb, packet->header_bytes, packet->slot, packet->pod, leave);
		}
	} else if (wait != DROP) {
		wait = 0;
	}

	count(counters, packet->bytes, segments, wait);
	if (!packet->skips_level)
		count(&totals->levels[level_index(level)], packet->bytes + packet->added_bytes, segments, wait);
	return wait == DROP ? TC_ACT_SHOT : PASS;
}

/* Give a packet that was just shaped its departure time again, which a redirect has cleared (__bpf_tx_skb()). */
static __always_inline void restore_departure(struct __sk_buff *skb, __u16 number, bool is_ack)
{
	struct queue *queue;

	if (!resolve(&number, TX))
		return;
	queue = element(&nq_queues, index_of(number, TX));
	if (is_ack)
		postpone(skb, find_ack_predecessor(index_of(number, TX), bpf_get_hash_recalc(skb)));
	else if (queue)
		postpone(skb, ONCE(queue->last));
}
