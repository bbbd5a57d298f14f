/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Count the active members of a group without a list of them: the pods of a level, or the connections of a pod.
 *
 * Each member stores the epoch in which it was last counted. It drops out two epochs later, with no further work.
 * CPUs do not lock the counts, because an error lasts only that long too.
 */
#pragma once

#include "maps.h"

#define EPOCH_SHIFT 15 /* 33 ms. In a shorter one, equal pods look unequal, and their windows grow for no reason */

/* A pod is active from this much in an epoch, or with a needy connection (download.h). A crowd of light pods must not
 * shrink the bound of one that downloads.
 */
#define ACTIVE_POD_BYTES (16 << 10)

static __always_inline void leave(struct census *census, __u32 counted_in, __u32 weight)
{
	/* clang turns two branches into a variable offset, which Linux 6.1 refuses without CAP_PERFMON. */
	census->current -= weight * (counted_in == census->epoch);
	census->previous -= weight * (counted_in + 1 == census->epoch);
}

/* Another CPU may just have begun the epoch after this one. */
static __always_inline bool is_behind(const struct census *census, __u32 epoch)
{
	return census->epoch != epoch && census->epoch != epoch + 1;
}

static __always_inline void drop_inactive(struct census *census, __u32 epoch)
{
	if (!is_behind(census, epoch))
		return;
	census->previous = census->epoch + 1 == epoch ? census->current : 0;
	census->current = 0;
	census->epoch = epoch;
}

static __always_inline void count_active(struct census *census, __u32 *counted_in, __u32 weight)
{
	if (*counted_in == census->epoch)
		return;
	leave(census, *counted_in, weight);
	census->current += weight;
	*counted_in = census->epoch;
}

/* Return the sum of the active members, which is at least that of the one that asks. */
static __always_inline __u64 active(const struct census *census, __u32 weight)
{
	return max(census->current + census->previous, weight);
}

/* Count a packet from an uplink, and its pod unless that is a light one. */
static __always_inline void count_arrival(struct level *level, struct pod *pod, __u32 bytes, __u64 now)
{
	__u32 epoch = now >> EPOCH_SHIFT;

	__sync_fetch_and_add(&level->bytes, bytes);
	__sync_fetch_and_add(&pod->bytes, bytes);
	if (is_behind(&level->pods, epoch)) {
		level->most_in_last_epoch = level->most_in_epoch;
		level->most_in_epoch = 0;
	}
	if (is_behind(&pod->connections, epoch)) {
		pod->in_last_epoch = pod->in_epoch;
		pod->in_epoch = 0;
		pod->light_in_last_epoch = pod->light_in_epoch;
		pod->light_in_epoch = 0;
	}
	drop_inactive(&level->pods, epoch);
	drop_inactive(&pod->connections, epoch);
	drop_inactive(&pod->needy_connections, epoch);
	pod->in_epoch += bytes;
	level->most_in_epoch = max(level->most_in_epoch, (__u64)pod->in_epoch * UNIT_WEIGHT / (pod->membership.weight ?: 1));
	if (pod->in_epoch >= ACTIVE_POD_BYTES || active(&pod->needy_connections, 0))
		count_active(&level->pods, &pod->counted_in, pod->membership.weight);
}

static __always_inline void count_connection(struct pod *pod, struct connection *connection, __u32 bytes)
{
	count_active(&pod->connections, &connection->counted_in, 1);
	if (connection->is_needy)
		count_active(&pod->needy_connections, &connection->counted_needy_in, 1);
	else
		pod->light_in_epoch += bytes;
}

/* Note the bytes that all groups have received. They are kept in memory, where the verifier does not follow each path. */
static __always_inline void note_link_bytes(struct connection *connection)
{
	ONCE(connection->link_bytes) = 0;
#pragma unroll
	for (__u64 group = 0; group < GROUPS; group++) {
		__u64 key = group;
		const struct level *level = bpf_map_lookup_elem(&nq_level, &key);

		if (!level)
			return;
		ONCE(connection->link_bytes) += level->bytes;
	}
}
