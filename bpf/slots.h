/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Find the slot or the pod that a slot's number stands for. */
#pragma once

#include "maps.h"

/* Return a slot's settings. A rule's slot stands for its pod in the other direction, and a deleted slot is unknown. */
static __always_inline struct slot *resolve(__u16 *number, enum direction direction)
{
	struct slot *slot = element(&nq_slots, index_of(*number, direction));

	if (!slot || slot->is_used)
		return slot;
	*number = slot->parent ?: SLOT_UNKNOWN;
	return element(&nq_slots, index_of(*number, direction));
}

/* Return the number of a rule's pod, or that of any other slot unchanged. */
static __always_inline __u32 pod_of(__u32 number)
{
	const struct slot *slot = element(&nq_slots, index_of(number, TX));

	return slot && slot->parent ? slot->parent : number;
}

/* Return the slot whose share of a level a slot uses. A rule in its pod's level uses the pod's, or a pod would get one
 * more share with every rule.
 */
static __always_inline __u32 sharer_of(__u32 number, const struct slot *slot, const struct slot *pod)
{
	return slot->parent && pod->level == slot->level ? slot->parent : number;
}
