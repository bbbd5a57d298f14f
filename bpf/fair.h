/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Queue a packet in a level or a shared limit, so that each busy pod gets an equal share and a light pod does not wait.
 *
 * find_turn() decides, and take_turn() charges once no other limit can drop the packet.
 */
#pragma once

#include "calendar.h"
#include "fluid.h"
#include "packet.h"

/* In place of a wait, for a packet that skips the other pods' packets. */
#define TURN_FREE (-2)  /* leaves now, on top of its pod's share */
#define TURN_THIN (-3)  /* leaves now */
#define TURN_LIGHT (-4) /* waits only for its pod's earlier packets */

/* A message of 128 KiB with its headers, and some small packets beside it. */
#define MESSAGE_BYTES (160 << 10)

/* A light pod leaves at least this part of an equal share unused, after a burst of one message. */
#define UNUSED_PART 8

/* All light pods together use at most this part, after a burst of one message plus this time. Their packets leave
 * beside those that already have a departure time, so a longer burst would queue outside the node.
 */
#define ALL_LIGHT_PART 3
#define ALL_LIGHT_BURST (2 * MILLISECOND)

/* While this many pods wait, the light ones get half of that part. Most are then the start of another burst. */
#define CROWD 8

/* The packets that skip the queue without being a light pod's use at most this part together. */
#define EXPRESS_PART 2

/* A packet at a fair queue. */
struct arrival {
	struct backlog *backlog;
	struct member *member;
	__u32 queue_id;
	__u32 slot; /* whose share it uses */
	__s64 now;
	__s64 wait;     /* the whole backlog */
	__s64 time;     /* its length at the queue's rate */
	__s64 min_wait; /* for its limits, and to keep its order */
	__s64 horizon;
};

/* Return how long the packet would wait without the other pods. */
static __always_inline __s64 wait_alone(const struct arrival *arrival)
{
	return clamp(ONCE(arrival->member->alone) - arrival->now, 0, arrival->wait);
}

/* Return the time that a light pod is charged for sending this long. */
static __always_inline __s64 with_unused_part(__u64 time)
{
	return time + time / (UNUSED_PART - 1);
}

/* Check whether a packet may skip the queue within the budget that all such packets share. */
static __always_inline bool spend_express(const struct arrival *arrival)
{
	return arrival->wait <= MAX_HORIZONS * arrival->horizon &&
	       spend(&arrival->backlog->express, arrival->now, arrival->horizon, arrival->time * EXPRESS_PART);
}

/* Return the queue of a packet that finds a backlog, with the packet's slot as a member. */
static __always_inline struct fair_queue *join(const struct arrival *arrival)
{
	struct fair_queue *queue = element(&nq_fair_queues, arrival->queue_id);
	struct member *member = arrival->member;

	if (!queue)
		return NULL;
	catch_up(queue, arrival->backlog, arrival->horizon);
	if (member->queue_id != arrival->queue_id) {
		member->finish = member->light = 0;
		member->queue_id = arrival->queue_id;
	}
	/* Forgive the backlog of a pod that has passed nothing for a horizon, if it is paid for at the shares that the pod had
	 * when it sent. A crowd that arrives later would otherwise turn it into seconds of drops.
	 */
	if (arrival->now > max(ONCE(member->paid), max(ONCE(member->alone), ONCE(member->departure)) + arrival->horizon))
		ONCE(member->finish) = 0;
	return queue;
}

/* Return the fraction by which the queue is faster than a waiting member of weight 1. */
static __always_inline __u64 slowdown(const struct arrival *arrival, const struct fair_queue *queue)
{
	return max((__u64)FULL_SPEED * WHOLE / max(ONCE(queue->speed), FULL_SPEED / (2 * SLOTS)),
		   weight_of(arrival->slot) * WHOLE);
}

/* Check whether a light pod's packet skips the other pods' packets, and charge the budget for that. */
static __always_inline bool overtakes(const struct arrival *arrival, struct fair_queue *queue, __s64 message)
{
	__s64 part = slowdown(arrival, queue) >= CROWD * WHOLE ? 2 * ALL_LIGHT_PART : ALL_LIGHT_PART;
	__s64 now = arrival->now, burst = (message + ALL_LIGHT_BURST) * part;

	/* Skipping gains nothing if the backlog is the pod's own, or ends before the pod's earlier packets leave. */
	if (wait_alone(arrival) >= arrival->wait || ONCE(arrival->member->departure) > now + arrival->wait)
		return false;
	/* Pods that wait anyway, mostly for their limits, leave half of the budget to the others. They have a clock of their
	 * own for what they exceed, or a crowd of them would keep sending on top of the level.
	 */
	if (arrival->min_wait > message &&
	    (!conforms(&queue->delayed_light, now, arrival->time * part, burst) ||
	     now + arrival->min_wait >= ONCE(queue->full_until) || 2 * (ONCE(queue->light) - now) > burst))
		return false;
	return conforms(&queue->light, now, arrival->time * part, burst);
}

/* Return the wait of a packet at its pod's share of the queue's rate, TURN_LIGHT or DROP.
 *
 * A pod may queue no more than the room that is left. So n greedy pods wait for n / (n + 1) of the horizon, and a flood
 * cannot keep the others out. `cost` is the queue's.
 */
static __always_inline __s64 find_turn(const struct arrival *arrival, const struct packet *packet, __u64 cost)
{
	struct fair_queue *queue = join(arrival);
	struct member *member = arrival->member;
	__s64 message = time_of(MESSAGE_BYTES, cost), horizon = arrival->horizon;
	__s64 served, own, wait, room;
	bool is_light;

	if (!queue)
		return arrival->wait;
	served = ONCE(queue->served);
	is_light = !packet->is_ack &&
		   conforms(&member->light, served, with_unused_part(arrival->time), with_unused_part(message));
	/* What skips a longer backlog would queue outside the node, and delay every level. */
	if (is_light && 2 * (arrival->wait + arrival->time) <= 3 * horizon && overtakes(arrival, queue, message))
		return TURN_LIGHT;
	own = clamp(ONCE(member->finish) - served, 0, MAX_DEBT);
	wait = (__u64)own * slowdown(arrival, queue) >> FRACTION_SHIFT;
	if (packet->is_overloading)
		ONCE(queue->overloaded_until) = arrival->now + 2 * horizon;
	room = (horizon << (arrival->now < ONCE(queue->overloaded_until))) - arrival->wait;
	if (own > room || wait + own > horizon << packet->is_overloading)
		return DROP;
	if (is_light || packet->is_ack)
		return 0;
	ONCE(queue->last_turn) = max(ONCE(queue->last_turn), ONCE(queue->updated) + wait + arrival->time);
	return max(ONCE(queue->updated) + wait - arrival->now, 1);
}

/* Add a packet to its pod's backlog. */
static __always_inline void add_to_member(const struct arrival *arrival, __s64 turn)
{
	struct fair_queue *queue = join(arrival);
	__u64 time = (__u64)arrival->time / weight_of(arrival->slot), factor, own;
	__u32 *waiting, bit = 1U << arrival->slot % 32;
	struct member *member = arrival->member;

	if (!queue)
		return;
	/* find_turn() has not seen this packet. Without it, the rest of a busy pod's traffic would look light. */
	if (turn == TURN_THIN)
		book(&member->light, ONCE(queue->served), with_unused_part(arrival->time));
	book(&member->finish, ONCE(queue->served), time);
	own = clamp(ONCE(member->finish) - ONCE(queue->served), 0, MAX_DEBT);
	factor = slowdown(arrival, queue);
	ONCE(member->paid) = min(max(ONCE(member->paid), arrival->now) + (time * factor >> FRACTION_SHIFT),
				 arrival->now + (own * factor >> FRACTION_SHIFT));
	/* If another CPU overwrites the bit, the pod's next packet sets it again. */
	waiting = &queue->waiting[arrival->slot % SLOTS / 32];
	if (!(ONCE(*waiting) & bit))
		ONCE(*waiting) |= bit;
}

/* Charge a packet, and return its wait. `turn` is a result of find_turn() or another TURN_ value. */
static __always_inline __s64 take_turn(const struct arrival *arrival, __s64 turn, bool is_policed)
{
	__s64 now = arrival->now, alone = wait_alone(arrival), wait = 0;
	/* Whether the packet waits for one that this queue has delayed, rather than for a limit. It then needs a time in the
	 * calendar even after the backlog has ended, or all such packets would leave together.
	 */
	bool is_following = arrival->min_wait && now + arrival->min_wait <= ONCE(arrival->member->departure);

	if (!arrival->wait)
		ONCE(arrival->backlog->began) = now;
	if (arrival->wait || is_following) {
		/* A packet that skips the queue takes the first free time too, which lets the link catch up. */
		if (!is_policed)
			wait = reserve(arrival->queue_id, now, turn < 0 ? now : now + max(turn, arrival->min_wait),
				       arrival->time, arrival->horizon) - now;
		if (turn != TURN_FREE)
			add_to_member(arrival, turn);
		if (is_following ? turn >= 0 : turn > 0 && turn >= arrival->min_wait)
			ONCE(arrival->member->departure) = now + max(wait, arrival->min_wait);
	}
	ONCE(arrival->member->alone) = now + alone + arrival->time;
	book(&arrival->backlog->clock, now, arrival->time);
	__sync_fetch_and_add(&arrival->backlog->booked, arrival->time);
	return turn == TURN_LIGHT ? alone : turn < 0 ? 0 : wait;
}
