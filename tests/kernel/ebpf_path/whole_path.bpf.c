// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The real programs, and both hooks of each direction as one program, because BPF_PROG_TEST_RUN cannot set a tag. */

#include "netqos.bpf.c"

SEC("tc") int pod_to_wire(struct __sk_buff *skb)
{
	from_pod(skb);
	return to_wire(skb);
}

SEC("tc") int wire_to_pod(struct __sk_buff *skb)
{
	from_wire(skb);
	return to_pod(skb, false);
}

SEC("tc") int nothing(struct __sk_buff *skb)
{
	return PASS;
}
