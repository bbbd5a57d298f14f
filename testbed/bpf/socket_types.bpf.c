// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The adopting window programs, which here note the type of each socket that they pass to bpf_skc_to_tcp_sock.
 *
 * Older kernels' helper checks only the protocol number. So the note shows on any kernel what those would let through.
 */

#include <linux/bpf.h>

#include <bpf/bpf_helpers.h>

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16);
	__type(key, __u32);
	__type(value, __u32);
} socket_types SEC(".maps");

static __always_inline struct tcp_sock *note_type(struct bpf_sock *socket)
{
	struct bpf_sock *full = bpf_sk_fullsock(socket);

	if (full) {
		__u32 type = full->type;

		bpf_map_update_elem(&socket_types, &type, &type, BPF_ANY);
	}
	return bpf_skc_to_tcp_sock(socket);
}

#define bpf_skc_to_tcp_sock note_type

#include "adopting_windows.bpf.c"
