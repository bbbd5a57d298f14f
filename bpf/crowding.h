/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Keep a flood of small packets from filling fq, which would then drop the packets of every level.
 *
 * fq holds a number of packets, but the horizon bounds a time. At 10 Gbit/s, 20 ms are 380 GSO packets, or 250,000 of
 * 100 bytes. So a slot's waiting packets are counted in blocks, and each full block takes one of its fq's tickets until
 * its last packet has left. A slot cannot start another block without a ticket. Egress shares the uplink's tickets,
 * and each pod has its own for ingress, which waits on the pod's device. Forwarded ingress counts as one more pod.
 *
 * Each level has some tickets that the others cannot take, and a slot leaves some to the other slots of its level. For
 * example, 64 of the 96 are open to L1. One flood there gets 48, and ten get about 6 each. L2 still has 16.
 */
#pragma once

#include "clock.h"
#include "slots.h"

/* TICKETS blocks are 12,288 of the 20,000 packets that fq holds. The rest is for the blocks that are not full yet. */
#define BLOCK_PACKETS 128

/* A level leaves this many tickets to each other level. */
#define RESERVED_TICKETS 16

/* A slot may hold up to this many times the tickets that are still open to its level. */
#define OWN_TICKETS_FACTOR 3

/* A slot that was refused asks again after this time. */
#define RETRY_TIME (MILLISECOND / 10)

/* A block's ticks are about a microsecond, to fit 32 bits. */
#define BLOCK_TICK_SHIFT 10

#define UPLINK_TICKETS (DOMAINS * 2 * TICKETS)

/* What a search of the tickets has seen so far. It is one word, because a VERIFIED_ONCE function takes only scalars. */
union tally {
	struct {
		__u8 taken[LEVELS];
		__u8 own;         /* those of the slot that asks */
		__u32 free_index; /* of any free ticket */
	};
	__u64 word;
};

/* A slot's held replies can wait for a second, where its other packets wait for milliseconds. So they count as a slot of
 * their own here, or they would keep the tickets that those need.
 */
static __always_inline __u32 held_replies_of(__u32 slot)
{
	return SLOTS + slot;
}

/* A ticket is the departure of its block's last packet, with the level and the slot in place of the lowest bits. */
#define TICKET_LEVELS 4

static __always_inline __s64 ticket_for(__u32 slot, __u32 level, __s64 leave)
{
	return (leave & -(TICKET_LEVELS * BLOCK_OWNERS)) | level * BLOCK_OWNERS | slot;
}

/* The pods' tickets are numbered after the uplinks'. */
static __always_inline __s64 *find_ticket(__u32 index)
{
	return index < UPLINK_TICKETS ? element(&nq_tickets, index) : element(&nq_pod_tickets, index - UPLINK_TICKETS);
}

/* Return the tally with one more ticket in it. With these branches in the loop below, Linux 6.1 would follow every path. */
VERIFIED_ONCE __u64 count_ticket(__u64 tally_word, __u32 ticket_index, __u32 slot, __s64 now)
{
	const __s64 *found = find_ticket(ticket_index);
	union tally tally = { .word = tally_word };
	__u64 ticket = found ? ONCE(*found) : 0;

	if (ticket <= now) {
		tally.free_index = ticket_index;
		return tally.word;
	}
#pragma unroll
	for (int level = 0; level < LEVELS; level++)
		tally.taken[level] += level == min(ticket / BLOCK_OWNERS % TICKET_LEVELS, LOWEST_LEVEL);
	tally.own += ticket % BLOCK_OWNERS == slot;
	return tally.word;
}

/* Take a ticket for a slot's full block, which ends at `leave`, if the slot may have one more. Return whether it did. */
VERIFIED_ONCE int take_ticket(__u32 point_index, __u32 slot, __s64 now, __s64 leave)
{
	const struct slot *settings = element(&nq_slots, index_of(slot % SLOTS, point_index & 1));
	__u32 first = (point_index & 1) == TX ? point_index * TICKETS : UPLINK_TICKETS + pod_of(slot) * TICKETS;
	__s64 open_tickets = TICKETS, *ticket;
	union tally tally = {};

	if (!settings)
		return false;
	for (__u32 i = 0; i < TICKETS; i++)
		tally.word = count_ticket(tally.word, first + i, slot, now);
#pragma unroll
	for (int level = 0; level < LEVELS; level++)
		open_tickets -= max(tally.taken[level], level == settings->level ? 0 : RESERVED_TICKETS);
	ticket = find_ticket(tally.free_index);
	if (!ticket || tally.own >= OWN_TICKETS_FACTOR * open_tickets)
		return false;
	ONCE(*ticket) = ticket_for(slot, settings->level, leave);
	return true;
}

/* Check whether a slot must not add a waiting packet, because its block is full and gets no ticket. */
VERIFIED_ONCE int crowds_fq(__u32 point_index, __u32 slot, __s64 now)
{
	struct block *block = element(&nq_blocks, index_of(slot, point_index & 1));

	if (!block || ONCE(block->packets) < BLOCK_PACKETS)
		return false;
	if (ONCE(block->end) > now) {
		/* Forget a half that has left. So a slot with a short queue needs no ticket, however fast it sends. */
		if ((__s32)(ONCE(block->first_half_end) - (now >> BLOCK_TICK_SHIFT)) < 0) {
			ONCE(block->packets) = BLOCK_PACKETS / 2;
			ONCE(block->first_half_end) = ONCE(block->end) >> BLOCK_TICK_SHIFT;
			return false;
		}
		if (ONCE(block->retry_at) > now)
			return true;
		if (!take_ticket(point_index, slot, now, ONCE(block->end))) {
			ONCE(block->retry_at) = now + RETRY_TIME;
			return true;
		}
	}
	ONCE(block->packets) = 0;
	return false;
}

/* Count a packet that waits in fq until `leave`. */
static __always_inline void count_waiting(__u32 queue_index, __s64 leave)
{
	struct block *block = element(&nq_blocks, queue_index);

	if (!block)
		return;
	__sync_fetch_and_add(&block->packets, 1);
	raise_to(&block->end, leave);
	if (ONCE(block->packets) <= BLOCK_PACKETS / 2)
		ONCE(block->first_half_end) = ONCE(block->end) >> BLOCK_TICK_SHIFT;
}
