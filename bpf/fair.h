/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Queue a packet in a level or a shared limit, so that busy pods get equal shares and a light pod does not wait.
 *
 * A priority level, or the limit that a namespace's pods share, is a rate for many pods. In one FIFO, a pod's share
 * would follow its bytes in flight, and a short message would wait behind all of them. No packets are stored here: the
 * queue is a set of clocks, from which each packet gets a wait when it arrives. Amounts of data are therefore times, in
 * nanoseconds at the queue's rate.
 *
 * A pod of weight w (weight.h) counts as w pods. With n greedy pods of weight 1, the rules come down to this:
 *
 *   turn      = the pod's own backlog x n                  its backlog drains at 1/n of the rate
 *   departure = the first free time from now + turn on     so that no two packets leave together
 *   drop if     turn + the pod's own backlog > horizon     so each pod waits for n / (n + 1) of the horizon
 *
 * A pod that asks for less than its share has no turn to wait for, but the greedy pods have taken the departure times of
 * the next 20 ms. Two more rules give it its rate:
 *
 *   departure = now                                        while all such pods together use under a third of the rate
 *   the greedy pods' rate = rate - 2 x the pod's rate      while the pod waits for a free time, so that they leave it more
 *                                                          (but no more than its share or its limit)
 *
 * The terms of this file:
 *
 *   backlog   the data that the queue has accepted and not yet served. fluid.h divides it among the pods.
 *   member    a pod's state in one queue. A slot is the number of a pod, or of one of its traffic rules.
 *   horizon   the longest turn, beyond which packets are dropped. A pod that overloads the ingress gets two horizons.
 *   turn      how long a packet waits for its own pod's backlog, which drains at an equal share of the rate.
 *   calendar  the departure times that are taken (calendar.h). A packet gets the first free one from its turn on.
 *   light     said of a pod that stays below 7/8 of an equal share, apart from one message (demand.h).
 *             A pod that is a few large messages ahead is bursting, and any other is greedy.
 *
 * A clock is the time at which the data charged to it will have been served. A budget is a clock that serves as a token
 * bucket. clock.h has these tools for them:
 *
 *   book()      adds a packet's time to a clock. A clock that has fallen behind first catches up.
 *   spend()     checks whether a budget has anything left, and charges the packet only if it has.
 *   conforms()  checks whether a packet fits a budget's burst, and charges it even if it does not. So a sender that
 *               stays above the budget's rate gets nothing.
 *   MAX_DEBT    is 10 s. It bounds a charge by spend(), and a pod's backlog as this file reads it.
 *
 * The clocks run in two kinds of time. Virtual time is the queue's `served`: what a pod has been served if it always
 * waited. It advances at a pod's share of real time.
 *
 * Example: at 1 Gbit/s with a horizon of 40 ms, four greedy pods have a backlog of 5 ms each. Real time is 100 ms.
 * `served` is 50 ms, and advances a quarter as fast. One of the four, G, sends 64 KiB, which is 0.5 ms. Its backlog drains
 * in 4 x 5 ms, so the packet leaves at 120. Then an idle pod, L, sends the same. L is light, so its packet leaves at once.
 * A clock that had fallen behind is shown at the present:
 *
 *                                                                               G's packet     L's packet
 *   The rate and the shares:
 *     backlog->clock        real     the whole backlog ends                     120 + 0.5      120.5 + 0.5
 *     queue->full_until     real     the calendar's first free time             120 + 0.5      120.5 + 0.5
 *     member->finish        virtual  the pod's backlog ends                      55 + 0.5       50 + 0.5
 *     member->promised_end  real     the same, at the shares that it has had    120 + 4 x 0.5  100 + 4 x 0.5
 *     member->departure     real     its last delayed packet leaves             120            unchanged
 *   Skipping the queue:
 *     member->alone         real     its backlog ends, had it been alone        100 + 0.5      100 + 0.5
 *     member->light         virtual  its budget as a light pod: 7/8 of a share  spent          50 + 8/7 x 0.5
 *     queue->light          real     all light pods' budget: 1/3 of the rate    unchanged      100 + 3 x 0.5
 *     queue->delayed_light  real     a second one, for packets behind a limit   unchanged      unchanged
 *
 * A second packet of L would wait only for `alone`, until 100.5. A third would exceed one message of 160 KiB, and queue.
 *
 * There are three entry points, each below its helpers. The first two are needed only if there is a backlog.
 * spend_express() decides whether a packet such as a bare ACK skips the queue. find_turn() decides for a packet that
 * does not skip it in this way. take_turn() charges the packet, once no other limit can drop it.
 */
#pragma once

#include "calendar.h"
#include "demand.h"
#include "fluid.h"
#include "packet.h"

/* A turn is a positive wait in nanoseconds, or one of the values below.
 *
 * With TURN_LIGHT, TURN_THIN or TURN_FREE, a packet skips the other pods' packets. The callers choose the last two
 * instead of calling find_turn(), for such packets as bare ACKs and those of thin flows. A thin flow is one that sends
 * little beside its pod's other flows (thin.h).
 */
#define TURN_FIRST_FREE 0 /* waits only for the first free time in the calendar (see wait_without_turn()) */
/*      DROP (-1)            is dropped, and never reaches take_turn(); defined in packet.h */
#define TURN_FREE (-2)    /* leaves now, on top of its pod's share */
#define TURN_THIN (-3)    /* leaves now, and counts towards its pod's share */
#define TURN_LIGHT (-4)   /* waits only for its pod's earlier packets */

#define SHORTEST_TURN 1

/* Each _PART below is a divisor: 8 means an eighth. A budget of 1/n of the rate charges n times a packet's time. */

/* All light pods together use at most this part of the rate, after a burst of one message plus this time. Their
 * packets leave beside those that already have a departure time, so a longer burst would queue outside the node.
 */
#define ALL_LIGHT_PART 3
#define ALL_LIGHT_BURST (2 * MILLISECOND)

/* While at least this many pods wait, the light pods together get only half as much: a sixth of the rate. In such a
 * crowd, most pods that look light are only at the start of a burst.
 */
#define CROWD 8

/* After a burst, a pod has at most the backlog that its share serves in this part of the horizon. */
#define BURST_DEBT_PART 4

/* Express packets are those with TURN_FREE or TURN_THIN that spend_express() admits. Together they use at most this
 * part of the rate.
 */
#define EXPRESS_PART 2

/* A packet at a fair queue. */
struct arrival {
	struct backlog *backlog;
	struct member *member;
	__u32 queue_id;
	__u32 slot; /* whose share it uses */
	__s64 now;
	__s64 fifo_wait; /* the whole backlog, which would be its wait in a FIFO */
	__s64 duration;  /* its length at the queue's rate */
	__u32 limit_wait; /* for its pod's own rate limit, or another limit */
	__u32 min_wait;  /* what it waits anyway: for those limits, and to keep its order */
	__s64 horizon;
};

static __always_inline __u64 slowdown_of(const struct arrival *arrival, const struct fair_queue *queue)
{
	return slowdown(queue, weight_of(arrival->queue_id, arrival->slot));
}

/* Return how long the packet would wait without the other pods. */
static __always_inline __s64 wait_alone(const struct arrival *arrival)
{
	return clamp(ONCE(arrival->member->alone) - arrival->now, 0, arrival->fifo_wait);
}

/* Check whether a packet may have TURN_FREE or TURN_THIN within the budget that such packets share, and charge it. */
static __always_inline bool spend_express(const struct arrival *arrival)
{
	return arrival->fifo_wait <= MAX_HORIZONS * arrival->horizon &&
	       spend(&arrival->backlog->express, arrival->now, arrival->horizon, arrival->duration * EXPRESS_PART);
}

/* Return the queue of a packet that finds a backlog, with the packet's slot as an up-to-date member. */
static __always_inline struct fair_queue *join(const struct arrival *arrival)
{
	struct fair_queue *queue = element(&nq_fair_queues, arrival->queue_id);
	struct member *member = arrival->member;

	if (!queue)
		return NULL;
	catch_up(queue, arrival->backlog, arrival->horizon);

	/* These two clocks count in one queue's virtual time, `served`, and mean nothing in another queue. */
	if (member->queue_id != arrival->queue_id) {
		member->finish = member->light = 0;
		member->queue_id = arrival->queue_id;
	}

	/* Suppose that a pod has 20 ms of backlog when 50 other pods arrive. At its new share that backlog lasts a
	 * second, in which all its packets would be dropped. So it is forgiven when both of these hold:
	 * - It would have ended at the shares that the pod had when it sent (`promised_end`). The pod has then paid.
	 * - The pod's last packet left a horizon ago. A pod that is still sending must not gain from this.
	 */
	if (arrival->now >
	    max(ONCE(member->promised_end), max(ONCE(member->alone), ONCE(member->departure)) + arrival->horizon))
		ONCE(member->finish) = 0;
	return queue;
}

/* Check whether a light pod's packet may skip although it has a long wait anyway, mostly for the pod's own rate limit.
 *
 * For example, that limit holds it for 3 ms, and the other pods' packets fill the next 30 ms. Skipping saves 27 ms. But
 * a pod can also look light only because its limit holds it back, so these packets have stricter tests than the others.
 * `part` and `burst` describe the budget of all light pods.
 */
static __always_inline bool may_skip_despite_wait(const struct arrival *arrival, struct fair_queue *queue, __s64 part,
						  __s64 burst)
{
	__s64 now = arrival->now;

	/* `delayed_light` counts all such packets, also those refused below. If they ask for more than the light pods'
	 * budget, they come from a crowd, which would keep sending on top of the level. None skips then.
	 * Thirty floods that start in step are such a crowd, because each waits behind its own packets. They would
	 * otherwise exceed the level's rate by a quarter for 20 ms.
	 */
	if (!conforms(&queue->delayed_light, now, arrival->duration * part, burst))
		return false;

	/* Skipping gains nothing if the backlog has ended when the packet can leave. */
	if (arrival->min_wait >= arrival->fifo_wait)
		return false;

	/* Half of the budget of all light pods is kept for the packets that can leave at once. */
	if (2 * (ONCE(queue->light) - now) > burst)
		return false;
	return true;
}

/* Return the divisor of the rate for all light pods together. If it has changed, convert their two budgets to it.
 *
 * In a crowd, a packet costs twice the time, and the burst lasts twice as long. Without the conversion, a spent budget
 * would be half full again when the crowd is noticed, and another message would leave on top of the level.
 */
VERIFIED_ONCE __s64 update_light_part(__u32 queue_id, __s64 now)
{
	struct fair_queue *queue = element(&nq_fair_queues, queue_id);
	__u64 part, old_part;

	if (!queue)
		return ALL_LIGHT_PART;
	part = slowdown(queue, UNIT_WEIGHT) >= CROWD * WHOLE ? 2 * ALL_LIGHT_PART : ALL_LIGHT_PART;
	old_part = ONCE(queue->light_part);
	if (part == old_part)
		return part;
	ONCE(queue->light_part) = part;
	if (old_part) {
		ONCE(queue->light) = now + excess(ONCE(queue->light), now) * part / old_part;
		ONCE(queue->delayed_light) = now + excess(ONCE(queue->delayed_light), now) * part / old_part;
	}
	return part;
}

/* Check whether a light pod's packet skips the other pods' packets, and charge the budget of all light pods for it. */
static __always_inline bool overtakes(const struct arrival *arrival, struct fair_queue *queue, __s64 message_time)
{
	__s64 part = update_light_part(arrival->queue_id, arrival->now);
	__s64 now = arrival->now, burst = (message_time + ALL_LIGHT_BURST) * part;

	/* Skipping gains nothing if the backlog is the pod's own, or ends before the pod's earlier packets leave. */
	if (wait_alone(arrival) >= arrival->fifo_wait || ONCE(arrival->member->departure) > now + arrival->fifo_wait)
		return false;

	if (arrival->min_wait > message_time && !may_skip_despite_wait(arrival, queue, part, burst))
		return false;
	return conforms(&queue->light, now, arrival->duration * part, burst);
}

/* Return the turn of a burst's packet, which takes the calendar's first free time and so adds little queue outside the node. */
static __always_inline __s64 burst_turn(const struct arrival *arrival, struct fair_queue *queue)
{
	/* Should the pod turn greedy, its packets wait for this backlog. Behind a whole burst they would be dropped. */
	__s64 max_backlog = ((__u64)arrival->horizon / BURST_DEBT_PART << FRACTION_SHIFT) / slowdown_of(arrival, queue);

	ONCE(arrival->member->finish) = min(ONCE(arrival->member->finish), ONCE(queue->served) + max_backlog);
	raise_to(&queue->last_turn, arrival->now + arrival->fifo_wait + arrival->duration);
	return SHORTEST_TURN;
}

/* Return the wait of a packet at its pod's share of the queue's rate, TURN_FIRST_FREE, TURN_LIGHT or DROP. `cost` is
 * the queue's time for a byte. This charges the budgets for being light and for skipping, but no backlog.
 */
static __always_inline __s64 find_turn(const struct arrival *arrival, const struct packet *packet, __u64 cost)
{
	struct fair_queue *queue = join(arrival);
	struct member *member = arrival->member;
	__s64 message_time = time_of(MESSAGE_BYTES, cost), horizon = arrival->horizon;
	__s64 pod_backlog, share_wait, room;
	enum demand demand = GREEDY;

	if (!queue)
		return arrival->fifo_wait;

	/* 1. Is the pod light, bursting or greedy? A bare ACK that gets here has spent its own budget. */
	if (!packet->is_ack)
		demand = charge_demand(arrival->queue_id, arrival->slot, arrival->duration, message_time);

	/* 2. A light pod may skip a backlog of up to one and a half horizons. Packets that skipped a longer backlog
	 * would queue outside the node, and delay every level.
	 */
	if (demand == LIGHT && 2 * (arrival->fifo_wait + arrival->duration) <= 3 * horizon &&
	    overtakes(arrival, queue, message_time))
		return TURN_LIGHT;

	/* 3. A burst is not slowed to its pod's share, unless the backlog is long, as in a crowd or beside a flood. */
	if (demand == BURSTING && 2 * arrival->fifo_wait <= horizon)
		return burst_turn(arrival, queue);

	/* 4. Any other packet finds its own pod's backlog ahead of it, which drains at the pod's share. */
	pod_backlog = clamp(ONCE(member->finish) - ONCE(queue->served), 0, MAX_DEBT);
	share_wait = (__u64)pod_backlog * slowdown_of(arrival, queue) >> FRACTION_SHIFT;

	/* 5. The room is what the whole backlog leaves of the horizon. A pod's backlog must fit that room, and its wait
	 * plus its backlog must fit the horizon. So n greedy pods wait for n / (n + 1) of the horizon, and a flood
	 * cannot keep the others out.
	 *
	 * A pod that the agent has marked as overloading the ingress gets two horizons: `horizon << flag` doubles the
	 * horizon if the flag is set. While that pod's packets may be waiting, every pod's room is measured against
	 * two horizons as well.
	 *
	 * A slow queue's room can be less than one datagram. So a light pod loses nothing while the backlog is that short.
	 */
	if (packet->is_overloading)
		ONCE(queue->overloaded_until) = arrival->now + 2 * horizon;
	room = (horizon << (arrival->now < ONCE(queue->overloaded_until))) - arrival->fifo_wait;
	if (demand == LIGHT && arrival->fifo_wait + arrival->duration <= time_of(DATAGRAM_BYTES, cost))
		return TURN_FIRST_FREE;
	if (pod_backlog > room || share_wait + pod_backlog > horizon << packet->is_overloading)
		return DROP;

	/* 6. A light pod's packet or a bare ACK that could not skip waits only for the calendar.
	 * Any other packet's `share_wait` counts from `updated`, the time at which `served` was computed.
	 *
	 * `last_turn` is when the last packet with such a turn will have left. Until then, a level lends none of its
	 * rate to the other levels (lending.h), and the queue keeps some for its late members (fluid.h).
	 */
	if (demand == LIGHT || packet->is_ack)
		return TURN_FIRST_FREE;
	ONCE(queue->last_turn) = max(ONCE(queue->last_turn), ONCE(queue->updated) + share_wait + arrival->duration);
	return max(ONCE(queue->updated) + share_wait - arrival->now, SHORTEST_TURN);
}

/* Add a packet to its pod's backlog. A member of weight 4 is charged a quarter of the time, so it gets four shares. */
static __always_inline void add_to_member(const struct arrival *arrival, __s64 turn)
{
	struct fair_queue *queue = join(arrival);
	__u64 weight = weight_of(arrival->queue_id, arrival->slot);
	__u64 charge = (__u64)arrival->duration * UNIT_WEIGHT / (weight ?: 1), pod_slowdown, pod_backlog;
	__u32 *waiting_word, bit = 1U << arrival->slot % 32;
	struct member *member = arrival->member;

	if (!queue)
		return;

	/* A thin packet has bypassed find_turn(), so charge the pod's demand here. Otherwise only the
	 * rest of a busy pod's traffic would count, and the pod could look light.
	 */
	if (turn == TURN_THIN) {
		__s64 *burst = burst_budget(arrival->queue_id, arrival->slot);

		book(&member->light, ONCE(queue->served), with_unused_part(arrival->duration));
		if (burst)
			book(burst, ONCE(queue->served), with_unused_part(arrival->duration));
	}
	book(&member->finish, ONCE(queue->served), charge);
	note_recent_time(member, arrival->now, arrival->duration, arrival->horizon);

	/* Update `promised_end`, which join() reads. Each packet moves it on by the time that the packet takes at the
	 * pod's present share. If that share has grown, the whole backlog ends sooner, which min() picks up.
	 */
	pod_backlog = clamp(ONCE(member->finish) - ONCE(queue->served), 0, MAX_DEBT);
	pod_slowdown = slowdown(queue, weight);
	ONCE(member->promised_end) =
		min(max(ONCE(member->promised_end), arrival->now) + (charge * pod_slowdown >> FRACTION_SHIFT),
		    arrival->now + (pod_backlog * pod_slowdown >> FRACTION_SHIFT));

	/* Mark the pod as waiting, for fluid.h. If another CPU overwrites the bit, the next packet sets it again. */
	waiting_word = &queue->waiting[arrival->slot % SLOTS / 32];
	if (!(ONCE(*waiting_word) & bit))
		ONCE(*waiting_word) |= bit;
}

/* Check whether this queue is what delays a packet, rather than the pod's own rate limit or another limit.
 *
 * It is if the turn outlasts the wait for the limits, or if the limits explain less than half of the whole wait. The wait
 * behind the pod's earlier packets must not count as a limit's, because this queue may be what has delayed those.
 */
static __always_inline bool is_delayed_by_queue(const struct arrival *arrival, __s64 turn, __s64 calendar_wait)
{
	if (turn < TURN_FIRST_FREE)
		return false;
	return turn >= arrival->limit_wait || calendar_wait > 2LL * arrival->limit_wait;
}

/* Return the wait of a packet that has no turn to wait for. If it has found a gap between the greedy pods' packets, it
 * may leave a period before its time in the calendar.
 *
 * A period fills from its start, so the gaps are at the periods' ends. A pod that sends one message after another would
 * otherwise send only there. Packets at the end of the backlog must keep their times, or a crowd would exceed the rate.
 */
static __always_inline __s64 wait_without_turn(const struct arrival *arrival, __s64 calendar_wait, __s64 alone_wait)
{
	__s64 period = period_of(arrival->queue_id, arrival->horizon);

	if (calendar_wait + (period >> 2) >= arrival->fifo_wait)
		return calendar_wait;
	return clamp(alone_wait, calendar_wait - period, calendar_wait);
}

/* Charge a packet, and return its wait. `turn` is any turn but DROP, and TURN_FIRST_FREE if there was no backlog.
 * A policed packet is dropped or passed but never delayed, so it needs no time in the calendar.
 */
static __always_inline __s64 take_turn(const struct arrival *arrival, const struct packet *packet, __s64 turn)
{
	__s64 now = arrival->now, alone_wait = wait_alone(arrival), calendar_wait = 0;
	/* `min_wait` has two causes: the pod's limits, and staying behind the pod's earlier packets. `departure` is when
	 * the last packet that this queue delayed leaves, so a wait that ends by then needs no limit to explain it.
	 * Such a packet needs a time in the calendar even after the backlog has ended, or all of them would leave together.
	 */
	bool waits_behind_own_packet = arrival->min_wait && now + arrival->min_wait <= ONCE(arrival->member->departure);

	/* A packet that finds no backlog should cost little CPU time, so it only leaves a note for catch_up(). */
	if (!arrival->fifo_wait)
		ONCE(arrival->backlog->began) = now;
	if (arrival->fifo_wait || waits_behind_own_packet) {
		/* 1. Reserve a departure time. A packet that skips the queue (turn < 0) does not wait for that time.
		 * It still takes the first free one, so that no other packet does and the link can catch up.
		 */
		if (!packet->is_policed)
			calendar_wait = reserve(arrival->queue_id, now, turn < 0 ? now : now + max(turn, arrival->min_wait),
						arrival->duration, arrival->horizon) - now;

		/* 2. Charge the pod's share. */
		if (turn != TURN_FREE)
			add_to_member(arrival, turn);

		/* 3. Record the departure, because fluid.h keeps some of the rate for the pod until about then. That rate
		 * would go unused if the packet waited for the pod's own rate limit instead. Bare ACKs are not worth it,
		 * because they are cumulative, so their wait does not limit how many follow.
		 */
		if (!packet->is_ack && is_delayed_by_queue(arrival, turn, calendar_wait))
			ONCE(arrival->member->departure) = now + max(calendar_wait, arrival->min_wait);
		if (turn <= SHORTEST_TURN)
			calendar_wait = wait_without_turn(arrival, calendar_wait, alone_wait);
	}

	/* 4. Charge the queue for every packet, even one that skips, because the queue's clock enforces the rate. */
	ONCE(arrival->member->alone) = now + alone_wait + arrival->duration;
	book(&arrival->backlog->clock, now, arrival->duration);
	__sync_fetch_and_add(&arrival->backlog->booked, arrival->duration);

	if (turn == TURN_LIGHT)
		return alone_wait;
	if (turn < 0) /* TURN_FREE or TURN_THIN */
		return 0;
	return calendar_wait;
}
