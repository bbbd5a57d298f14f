/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Tell the host's thin flows, such as DNS queries and heartbeats, from its uploads. */
#pragma once

#include "clock.h"

/* A flow is thin up to 32 kB/s plus a burst of 32 kB. netqos.model.host_ingress has the same numbers. */
#define THIN_FLOW_NS_PER_BYTE (SECOND / 32000)
#define THIN_FLOW_BURST SECOND

/* Check whether an outgoing packet of the host may skip the queue: its flow is thin, and `budget` is not spent. */
static __always_inline bool is_thin_flow(struct __sk_buff *skb, const struct policy *policy, __s64 *budget, __s64 now)
{
	__s64 *clock = element(&nq_senders, bpf_get_hash_recalc(skb) % SENDERS);
	__u32 bytes = skb->wire_len;
	__s64 lead;
	bool is_thin;

	if (!clock)
		return false;
	lead = max(ONCE(*clock) - now, 0) + (__s64)bytes * THIN_FLOW_NS_PER_BYTE;
	is_thin = lead <= THIN_FLOW_BURST && spend(budget, now, policy->horizon, time_of(bytes, policy->protected_cost));
	if (!is_thin && lead <= THIN_FLOW_BURST) /* the flow's next packets must not overtake this one */
		lead = THIN_FLOW_BURST + policy->horizon;
	ONCE(*clock) = now + min(lead, 2 * THIN_FLOW_BURST);
	return is_thin;
}
