/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Measure how long a backend keeps a pod's data waiting.
 *
 * The ebpf backend has noted the wait on the packet (../handover.h). The tc backend sends the packet through an IFB, after
 * which it passes the hook again. There, each connection times one packet at a time: its probe.
 * The pod's ACKs would not serve, because a slow reader or a busy CPU delays them too.
 */
#pragma once

#include "segment.h"

/* An older probe is from a time without the IFB. */
#define MAX_WAIT SECOND

static __always_inline void note_arrival(const struct segment *segment, struct pod *pod, struct connection *connection)
{
	if (segment->wait)
		__sync_fetch_and_add(&pod->round.byte_waits, (__u64)segment->wait * segment->wire_bytes);
	connection->unprobed_bytes += segment->wire_bytes;
	if (!connection->probe_began) {
		connection->probe_sequence = bpf_ntohl(segment->tcp.seq);
		connection->probe_began = segment->now;
	}
}

/* If the probe was dropped, the next packet ends it. */
static __always_inline void note_return_from_ifb(const struct segment *segment, struct pod *pod,
						 struct connection *connection)
{
	__u64 wait = (__u32)(segment->now - connection->probe_began);

	if (!connection->probe_began)
		return;
	if (wait < MAX_WAIT) {
		if (ahead(bpf_ntohl(segment->tcp.seq), connection->probe_sequence) < 0)
			return;
		__sync_fetch_and_add(&pod->round.byte_waits, wait * connection->unprobed_bytes);
	}
	connection->probe_began = 0;
	connection->unprobed_bytes = 0;
}
