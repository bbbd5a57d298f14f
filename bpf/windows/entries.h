/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Add and delete the entries of a pod's connections.
 *
 * A connection without an entry keeps its socket's windows. So forgetting one is always safe, and is the answer to every
 * doubt.
 */
#pragma once

#include "census.h"
#include "segment.h"

static __always_inline bool has_free_entries(const struct segment *segment, const struct pod *pod)
{
	const __s64 *max_entries = bpf_map_lookup_elem(&nq_max_entries, &segment->key.device);

	return max_entries && pod->entries < *max_entries;
}

/* Add an entry for the segment's connection, unless it has one or the pod's part of the table is full.
 *
 * A caller looks the entry up again. Without CAP_PERFMON, the verifier refuses a pointer that is NULL on only some paths.
 */
static __always_inline void remember(struct segment *segment, struct pod *pod, enum stage stage)
{
	struct connection *connection;

	if (!has_free_entries(segment, pod))
		return;
	if (bpf_map_update_elem(&nq_connections, &segment->key, segment->empty_connection, BPF_NOEXIST))
		return;
	__sync_fetch_and_add(&pod->entries, 1);
	connection = bpf_map_lookup_elem(&nq_connections, &segment->key);
	if (!connection)
		return;
	connection->stage = stage;
	connection->seen = segment->now;
	connection->received_end = end_of(segment);
}

static __always_inline void forget(struct segment *segment, struct pod *pod, const struct connection *connection)
{
	leave(&pod->connections, connection->counted_in, 1);
	leave(&pod->needy_connections, connection->counted_needy_in, 1);
	if (!bpf_map_delete_elem(&nq_connections, &segment->key))
		__sync_fetch_and_add(&pod->entries, -1);
}
