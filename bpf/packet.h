/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* What the shaper knows about a packet, and how that is passed to a VERIFIED_ONCE function. */
#pragma once

#include "maps.h"

/* In place of a wait. */
#define DROP (-1)

/* Bulk data fills its packets, which are then at least IPv6's minimum MTU. */
#define FULL_PACKET_BYTES 1280

/* The largest UDP datagram, in fragments of IPv6's minimum MTU with a tunnel's headers. The fragments arrive at once, and
 * the loss of one loses them all, so every queue holds this much.
 */
#define DATAGRAM_BYTES (72 << 10)

struct packet {
	__u16 slot;
	__u16 pod;         /* the slot, or that of a rule's pod */
	__u32 bytes;       /* on the wire, with the headers of every segment */
	__u32 added_bytes; /* the headers that a tunnel will add, which count towards the level only */
	__u32 limit_wait;  /* for the limits that it has passed */
	__u32 min_wait;    /* for those limits, and to keep its order */
	__u16 segments;
	bool is_ack;
	bool has_level : 1;
	bool is_within_minimum : 1;
	bool is_thin : 1;        /* it may pass the other flows of its slot */
	bool is_overloading : 1; /* its slot may queue for two horizons */
	bool is_policed : 1;
	__s64 now;

	/* These are not in the four scalar arguments of PACKET_WORDS. */
	__s64 horizon;
	bool may_overtake; /* it need not leave after its slot's earlier packets */
	bool must_wait;    /* ingress whose ACKs cannot be held, so that MODE_HOLD works like MODE_EDT */
	bool skips_level;
	__u8 header_bytes; /* of the link layer */
	__u32 wait;        /* the result of shaping an incoming packet, for handover.h */
};

#define MAX_MIN_WAIT 0xffffffffLL

_Static_assert(__builtin_offsetof(struct packet, horizon) == 4 * sizeof(__u64), "a field is outside the words");

#define PACKET_WORDS __u64 first, __u64 second, __u64 third, __u64 fourth

static __always_inline struct packet packet_of(PACKET_WORDS)
{
	union {
		__u64 words[4];
		struct packet packet;
	} copy = { .words = { first, second, third, fourth } };

	/* Use every word. clang 19 would leave a pointer in an unused argument's register, which the verifier refuses. */
	asm volatile("" : : "r"(first), "r"(second), "r"(third), "r"(fourth));
	return copy.packet;
}

/* Save stack space: clang would otherwise spill each field to eight bytes of its own around a call. */
static __always_inline void keep_in_memory(void *structure)
{
	asm volatile("" : : "r"(structure) : "memory");
}

/* Read one of the words. A cast would break C's aliasing rules. */
static __always_inline __u64 word_of(const struct packet *packet, int index)
{
	__u64 word;

	__builtin_memcpy(&word, __builtin_assume_aligned((const char *)packet + index * sizeof(word), 8), sizeof(word));
	return word;
}

#define WORDS_OF(packet) word_of(packet, 0), word_of(packet, 1), word_of(packet, 2), word_of(packet, 3)
