/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Keep a flood of small packets from filling fq, which would then drop the packets of every level.
 *
 * fq holds a number of packets, but the horizon bounds a time. At 10 Gbit/s, 20 ms are 380 GSO packets, or 250,000 of
 * 100 bytes. So a slot's waiting packets are counted in blocks, and each full block takes one of its shaping point's
 * tickets until its last packet has left. A slot gets a ticket only while it has fewer than are free, and cannot start
 * another block without one. So one flood gets half of the tickets, and two get a third each. The last free tickets
 * are only for the higher levels.
 */
#pragma once

#include "clock.h"

/* TICKETS blocks are 12,288 of the 20,000 packets that fq holds. The rest is for the blocks that are not full yet. */
#define BLOCK_PACKETS 128

/* A level leaves this many tickets to each level above it. */
#define RESERVED_TICKETS 16

/* A slot that was refused asks again after this time. */
#define RETRY_TIME (MILLISECOND / 10)

/* What a search of the tickets has seen so far. It is one word, because a VERIFIED_ONCE function takes only scalars. */
union tally {
	struct {
		__u16 taken;
		__u16 own;        /* those of the slot that asks */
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

/* A ticket is the departure of its block's last packet, with the slot in place of the lowest bits. */
static __always_inline __s64 ticket_for(__u32 slot, __s64 leave)
{
	return (leave & -BLOCK_OWNERS) | slot;
}

/* Return the tally with one more ticket in it. With these branches in the loop below, Linux 6.1 would follow every path. */
VERIFIED_ONCE __u64 count_ticket(__u64 tally_word, __u32 ticket_index, __u32 slot, __s64 now)
{
	const __s64 *ticket = element(&nq_tickets, ticket_index);
	union tally tally = { .word = tally_word };

	if (!ticket || ONCE(*ticket) <= now) {
		tally.free_index = ticket_index;
		return tally.word;
	}
	tally.taken++;
	if ((ONCE(*ticket) & (BLOCK_OWNERS - 1)) == slot)
		tally.own++;
	return tally.word;
}

/* Take a ticket for a slot's full block, which ends at `leave`, if the slot may have one more. Return whether it did. */
VERIFIED_ONCE int take_ticket(__u32 point_index, __u32 slot, __s64 now, __s64 leave)
{
	const struct slot *settings = element(&nq_slots, index_of(slot % SLOTS, point_index & 1));
	union tally tally = {};
	__s64 *ticket;
	int free_tickets;

	if (!settings)
		return false;
	for (__u32 i = 0; i < TICKETS; i++)
		tally.word = count_ticket(tally.word, point_index * TICKETS + i, slot, now);
	ticket = element(&nq_tickets, tally.free_index);
	free_tickets = TICKETS - tally.taken;
	if (!ticket || tally.own >= free_tickets || free_tickets <= settings->level * RESERVED_TICKETS)
		return false;
	ONCE(*ticket) = ticket_for(slot, leave);
	return true;
}

/* Check whether a slot must not add a waiting packet, because its block is full and gets no ticket. */
VERIFIED_ONCE int crowds_fq(__u32 point_index, __u32 slot, __s64 now)
{
	struct block *block = element(&nq_blocks, index_of(slot, point_index & 1));

	if (!block || ONCE(block->packets) < BLOCK_PACKETS)
		return false;
	if (ONCE(block->end) > now) {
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
}
