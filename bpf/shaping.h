/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decide when a packet leaves, or that it is dropped: by its slot's limit, its pod's limits, its shared limit and
 * its level.
 */
#pragma once

#include <linux/pkt_cls.h>

#include "lending.h"
#include "light.h"
#include "shared_limits.h"
#include "thin.h"

/* Equal to TCX_NEXT: the other programs and filters on the hook still run. */
#define PASS TC_ACT_UNSPEC

/* Express packets skip their level's queue and are charged to it afterwards. Each budget is a part of the level's rate. */
#define EXPRESS_PART 2 /* all slots together */
#define ACK_PART 16    /* one slot's bare ACKs */
#define THIN_PART 64   /* one slot's small packets, while it has nothing waiting */
#define THIN_BYTES 3000

/* The part of a limit that bare ACKs may use ahead of the pod's data. */
#define LIMIT_ACK_PART 2

/* The host's downloads get the share of this many pods, so that a storage read loses fewer packets beside a pull. */
#define DOWNLOADS_WEIGHT 4

/* A packet rate saves up this much, so that it does not space out the packets of a short response. */
#define PACKET_BURST (10 * MILLISECOND)

/* A shorter wait for a pod's limit only spaces out its packets, and does not count as a hit. */
#define MIN_LIMIT_WAIT MILLISECOND

/* A timestamp this far ahead is a time of day, left over from receiving the packet. */
#define OTHER_CLOCK (365 * 86400 * SECOND)

struct packet {
	__u32 slot;
	__u32 bytes; /* on the wire, with the headers of every segment */
	__u32 segments;
	__u32 added_bytes; /* the headers that a tunnel will add, which count towards the level only */
	bool skips_level;
	bool is_ack;
	bool is_within_minimum;
	bool may_overtake; /* it need not leave after its slot's earlier packets */
	bool must_wait;    /* ingress whose ACKs cannot be held, so that MODE_HOLD works like MODE_EDT */
	__u8 is_sharing;   /* a shared limit applies */
	__u8 padding[2];
	__s64 now;
	__s64 horizon;
};

/* A packet without its horizon, as scalars for a VERIFIED_ONCE function. */
union packet_words {
	struct packet packet;
	__u64 words[4];
};

_Static_assert(__builtin_offsetof(struct packet, horizon) == 4 * sizeof(__u64), "a field is outside the words");

/* Return a slot's settings. A rule's slot stands for its pod in the other direction, and a deleted slot is unknown. */
static __always_inline struct slot *resolve(__u32 *number, enum direction direction)
{
	struct slot *slot = element(&nq_slots, index_of(*number, direction));

	if (!slot || slot->is_used)
		return slot;
	*number = slot->parent ?: SLOT_UNKNOWN;
	return element(&nq_slots, index_of(*number, direction));
}

/* Return how long a limit delays the packet, or DROP. */
static __always_inline __s64 limit_wait(const struct packet *packet, const struct slot *slot, struct queue *queue,
					bool is_guaranteed)
{
	__u64 cost = slot->limit_cost;
	__s64 wait, horizon;

	if (!cost)
		return 0;
	wait = ONCE(queue->limit) - packet->now;
	if (wait <= 0)
		return 0;
	horizon = max(slot->limit_horizon, packet->horizon);
	if (is_stale(wait, horizon, cost)) {
		ONCE(queue->limit) = packet->now;
		return 0;
	}
	/* ACKs must not wait behind the pod's upload, nor starve it. They are cumulative, so the excess is dropped. */
	if (packet->is_ack) {
		if (spend(&queue->limit_acks, packet->now, packet->horizon,
			  time_of(packet->bytes, cost) * LIMIT_ACK_PART))
			return 0;
		return 2 * wait > packet->horizon ? DROP : wait;
	}
	if (is_guaranteed && wait <= 2 * horizon)
		return 0;
	return wait > horizon ? DROP : wait;
}

/* A slot's extras as they apply to one packet. All are 0 for a slot without them. */
struct allowance {
	__s64 packet_time;
	__s64 packet_horizon;
	__s64 burst;
};

static __always_inline void find_allowance(struct allowance *allowance, const struct slot *slot, __u32 index,
					   __u32 segments)
{
	const struct extras *extras = slot->has_extras ? element(&nq_extras, index) : NULL;

	if (!extras)
		return;
	allowance->packet_time = min(time_of(segments, extras->packet_cost), MAX_DEBT);
	allowance->packet_horizon = extras->packet_horizon;
	allowance->burst = extras->burst;
}

static __always_inline void charge_limit(const struct packet *packet, const struct slot *slot, struct queue *queue,
					 __s64 burst)
{
	if (slot->limit_cost)
		book(&queue->limit, packet->now - burst, time_of(packet->bytes, slot->limit_cost));
}

/* Check whether control frames or a critical service are within their own budget, which no pod can spend. */
static __always_inline bool is_protected(const struct packet *packet, const struct policy *policy, struct queue *queue)
{
	if (packet->slot != SLOT_CONTROL && packet->slot != SLOT_CRITICAL)
		return false;
	if (packet->is_within_minimum) /* a thin flow, which has spent this budget already */
		return true;
	if (packet->slot == SLOT_CRITICAL && !packet->is_ack && ONCE(queue->last) > packet->now)
		return false;
	return spend(&queue->minimum, packet->now, packet->horizon, time_of(packet->bytes, policy->protected_cost));
}

static __always_inline bool is_express(const struct packet *packet, struct level *level, struct queue *queue,
				       __u64 cost)
{
	__s64 now = packet->now, time = time_of(packet->bytes, cost);

	if (packet->is_within_minimum)
		return true;
	if (packet->is_ack) {
		if (!spend(&queue->level_acks, now, packet->horizon, time * ACK_PART))
			return false;
	} else if (packet->bytes > THIN_BYTES || ONCE(queue->last) > now ||
		   !spend(&queue->thin, now, time_of(THIN_BYTES, cost) * THIN_PART, time * THIN_PART)) {
		return false;
	}
	return spend(&level->express, now, packet->horizon, time * EXPRESS_PART);
}

/* Add a packet to its slot's part of the level's backlog, unless that part exceeds `max_share`. */
VERIFIED_ONCE int take_share(__u32 queue_index, __s64 now, __s64 wait, __s64 time, __s64 max_share)
{
	struct queue *queue = element(&nq_queues, queue_index);
	__s64 share;

	if (!queue)
		return true;
	share = share_at(&queue->share, now);
	if (share > max_share)
		return false;
	add_to_share(&queue->share, share, now, wait, time);
	return true;
}

/* Return the largest part of the level's backlog that the packet's slot may have: the room that is left.
 *
 * One greedy slot fills half of the horizon, and n of them fill n / (n + 1) in equal parts. So a flood cannot keep
 * the other slots of its level out.
 */
static __always_inline __s64 max_share(const struct packet *packet, __s64 wait)
{
	return (packet->horizon - wait) * (packet->slot == SLOT_DOWNLOADS ? DOWNLOADS_WEIGHT : 1);
}

/* Charge the packet to its level and return how long the level delays it, or return DROP. `sharer_index` is the queue
 * whose share of the level it uses.
 */
static __always_inline __s64 enter_level(const struct packet *packet, const struct policy *policy, __u32 point_index,
					 __u32 number, struct queue *queue, __u32 sharer_index)
{
	struct point *point = element(&nq_points, point_index);
	struct queue *sharer = element(&nq_queues, sharer_index);
	struct level *level;
	__s64 now = packet->now, wait, own_wait, time;
	__u64 cost;

	if (!point || !sharer)
		return 0;
	level = &point->levels[level_index(number)];
	cost = ONCE(point->cost[level_index(number)]);
	time = time_of(packet->bytes + packet->added_bytes, cost);
	wait = max(ONCE(level->clock) - now, 0);
	own_wait = clamp(ONCE(sharer->alone) - now, 0, wait);
	if (wait && (is_protected(packet, policy, queue) ||
		     (wait <= 2 * packet->horizon && is_express(packet, level, queue, cost))))
		wait = 0;
	if (wait) {
		bool overtakes = !packet->is_ack && is_light(point_index, number, sharer_index, packet->bytes, now) &&
				 own_wait < wait;

		if (!take_share(sharer_index, now, wait, time, overtakes ? MAX_DEBT : max_share(packet, wait)))
			return DROP;
		if (overtakes)
			wait = own_wait;
	}
	ONCE(sharer->alone) = now + own_wait + time;
	book(&level->clock, now, time);
	__sync_fetch_and_add(&level->booked, time);
	return wait;
}

/* Count a packet that its pod's limit or packet rate drops, or delays by `own_wait` and for longer than its level. */
VERIFIED_ONCE int count_limit_hit(__u32 queue_index, __u32 segments, __s64 own_wait, __s64 level_wait, __u64 mode)
{
	struct queue *queue;

	if (own_wait != DROP && (own_wait <= level_wait + MIN_LIMIT_WAIT || mode == MODE_POLICE))
		return 0;
	queue = element(&nq_queues, queue_index);
	if (queue)
		queue->limit_hits += segments;
	return 0;
}

/* Charge the packet to all its clocks and return its delay, or return DROP and charge none. */
static __always_inline __s64 admit(struct packet *packet, const struct policy *policy, __u32 point_index,
				   const struct slot *slot, __u32 level, struct queue *queue)
{
	const struct slot *pod = NULL;
	struct queue *pod_queue = queue;
	__u32 sharer_index = index_of(packet->slot, point_index & 1);
	__u32 pod_index = index_of(slot->parent ?: packet->slot, point_index & 1);
	struct allowance allowance = {};
	__s64 rule_wait = 0, own_wait, level_wait = 0;

	if (slot->parent) {
		rule_wait = limit_wait(packet, slot, queue, false);
		if (rule_wait == DROP)
			return DROP;
		pod = element(&nq_slots, pod_index);
		pod_queue = element(&nq_queues, pod_index);
		if (!pod || !pod_queue)
			return 0;
		if (pod->level == level) /* or a pod would get one more share of its level with every rule */
			sharer_index = pod_index;
	}
	if (slot->minimum_cost)
		packet->is_within_minimum = spend(&queue->minimum, packet->now, packet->horizon,
						  time_of(packet->bytes, slot->minimum_cost));
	own_wait = limit_wait(packet, pod ?: slot, pod_queue, pod && packet->is_within_minimum);
	find_allowance(&allowance, pod ?: slot, pod_index, packet->segments);
	if (allowance.packet_time && own_wait != DROP) {
		__s64 wait = ONCE(pod_queue->packets) - packet->now;

		own_wait = wait > max(allowance.packet_horizon, packet->horizon) ? DROP : max(own_wait, wait);
	}
	if (own_wait != DROP && policy->total && !packet->skips_level) {
		level_wait = enter_level(packet, policy, point_index, level, queue, sharer_index);
		if (level_wait == DROP)
			return DROP;
	}
	count_limit_hit(pod_index, packet->segments, own_wait, level_wait, policy->mode);
	if (own_wait == DROP)
		return DROP;
	if (pod) /* a rule's maximum has no burst */
		charge_limit(packet, slot, queue, 0);
	charge_limit(packet, pod ?: slot, pod_queue, allowance.burst);
	if (allowance.packet_time)
		book(&pod_queue->packets, packet->now - PACKET_BURST, allowance.packet_time);
	return max(max(rule_wait, own_wait), level_wait);
}

/* Older verifiers would follow admit() anew from every way to classify a packet, and come near their limit. */
VERIFIED_ONCE __s64 admit_words(__u32 point_index, __u64 first, __u64 second, __u64 third, __u64 fourth)
{
	union packet_words copy = { .words = { first, second, third, fourth } };
	__u32 index = index_of(copy.packet.slot, point_index & 1);
	const struct policy *policy = element(&nq_policies, point_index);
	const struct slot *slot = element(&nq_slots, index);
	struct queue *queue = element(&nq_queues, index);

	if (!policy || !slot || !queue)
		return 0;
	copy.packet.horizon = policy->horizon;
	return admit(&copy.packet, policy, point_index, slot, ONCE(slot->level), queue);
}

/* Return a packet's delay, or DROP. Its shared limit is charged last, once no other clock can drop it. It is not
 * within admit(), because the frames of nested calls may take only 512 bytes together.
 */
static __always_inline __s64 admit_packet(struct packet *packet, __u32 point_index)
{
	union packet_words copy;
	__s64 shared = 0, wait;

	/* Keep the packet in memory. clang would otherwise spill copies of its fields around each call. */
	asm volatile("" : : "r"(packet) : "memory");
	if (packet->is_sharing)
		shared = shared_wait(index_of(packet->slot, point_index & 1), packet->now, packet->bytes, packet->is_ack,
				     packet->horizon);
	if (shared == DROP)
		return DROP;
	copy.packet = *packet;
	wait = admit_words(point_index, copy.words[0], copy.words[1], copy.words[2], copy.words[3]);
	if (wait == DROP || !packet->is_sharing)
		return wait;
	charge_shared(index_of(packet->slot, point_index & 1), packet->now, packet->bytes, shared, packet->horizon);
	return max(shared, wait);
}

/* Return the packet's departure time, or 0 for now. A slot's data keeps its order; ACKs and control frames need not. */
static __always_inline __s64 departure(const struct packet *packet, struct queue *queue, __s64 wait)
{
	__s64 leave;

	if (packet->is_ack || packet->may_overtake || packet->slot == SLOT_CONTROL)
		return wait ? packet->now + wait : 0;
	leave = max(packet->now + wait, ONCE(queue->last));
	if (leave == packet->now)
		return 0;
	ONCE(queue->last) = leave;
	return leave;
}

/* The loader zeroes the number of a helper that the kernel lacks, and the verifier then skips the call. */
const volatile __u32 set_tstamp_helper SEC(".rodata.helpers") = BPF_FUNC_skb_set_tstamp;

/* Write a departure time, or 0 for none. From Linux 5.18 a timestamp has a clock type, without which forwarding erases
 * it and newer kernels log a warning. The helper accepts only IP packets.
 */
static __always_inline void set_departure(struct __sk_buff *skb, __u64 leave)
{
	if (!set_tstamp_helper || bpf_skb_set_tstamp(skb, leave, BPF_SKB_TSTAMP_DELIVERY_MONO))
		ONCE(skb->tstamp) = leave;
}

/* Set the departure time. The sender's own pacing stays, up to the horizon: packets that are stamped far ahead
 * would fill fq, and then leave in one burst.
 */
static __always_inline void stamp(struct __sk_buff *skb, const struct packet *packet, __s64 leave)
{
	__u64 own = skb->tstamp;

	if (own <= packet->now + packet->horizon) {
		if (leave <= own)
			return;
	} else if (own <= packet->now + OTHER_CLOCK) {
		leave = max(leave, packet->now + packet->horizon);
	}
	set_departure(skb, leave);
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
 * MODE_EDT works like MODE_HOLD.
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
	__u32 segments = skb->gso_segs ?: 1;
	__s64 wait = 0;
	__u64 level, mode;

	if (!policy || !totals || !slot || !queue || !counters)
		return PASS;
	level = ONCE(slot->level);
	if (direction == RX && !packet->skips_level) {
		totals->host_bytes -= packet->bytes;
		report_host_bytes(totals, point_index);
	}
	mode = policy->mode;
	if (mode != MODE_OFF) {
		packet->now = bpf_ktime_get_ns();
		packet->horizon = policy->horizon;
		packet->segments = segments;
		if (direction == TX && (packet->slot == SLOT_HOST || packet->slot == SLOT_CRITICAL) && !packet->is_ack)
			packet->is_within_minimum = packet->may_overtake =
				is_thin_flow(skb, policy, &queue->minimum, packet->now);
		/* Not within admit(), because the frames of nested calls may take only 512 bytes together. */
		if (policy->total && !packet->skips_level) {
			packet->is_sharing = slot->is_sharing;
			lend(point_index, packet->now);
		}
		wait = admit_packet(packet, point_index);
	}
	if (wait != DROP && (mode == MODE_EDT || mode == MODE_HOLD)) {
		__s64 leave = departure(packet, queue, wait);

		if ((mode == MODE_EDT || packet->must_wait) && can_stamp)
			stamp(skb, packet, leave);
		else if (leave > ONCE(queue->hold))
			ONCE(queue->hold) = leave;
	} else if (wait != DROP) {
		wait = 0;
	}
	count(counters, packet->bytes, segments, wait);
	if (!packet->skips_level)
		count(&totals->levels[level_index(level)], packet->bytes + packet->added_bytes, segments, wait);
	return wait == DROP ? TC_ACT_SHOT : PASS;
}

/* Let the packet leave no earlier than `leave`. */
static __always_inline void postpone(struct __sk_buff *skb, __u64 leave)
{
	if (leave > skb->tstamp && leave > bpf_ktime_get_ns())
		set_departure(skb, leave);
}

/* Give a packet that was just shaped its departure time again, which a redirect has cleared (__bpf_tx_skb()). */
static __always_inline void restore_departure(struct __sk_buff *skb, __u32 number)
{
	struct queue *queue;

	if (!resolve(&number, TX))
		return;
	queue = element(&nq_queues, index_of(number, TX));
	if (queue)
		postpone(skb, ONCE(queue->last));
}

/* Delay a slot's outgoing ACK until the data that it acknowledges would have left a real ingress queue. */
static __always_inline void hold_ack(struct __sk_buff *skb, __u32 number)
{
	struct queue *queue;

	if (!resolve(&number, RX))
		return;
	queue = element(&nq_queues, index_of(number, RX));
	if (queue)
		postpone(skb, ONCE(queue->hold));
}
