/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Track each pod's part of a virtual queue that several pods use. */
#pragma once

#include "lending.h"

/* In place of a wait. */
#define DROP (-1)

static __always_inline __s64 share_at(const struct share *share, __s64 now)
{
	__s64 left = share->until - now, span = share->until - share->from;

	return left > 0 && span >= left ? share->time * fraction(left, span) >> FRACTION_SHIFT : 0;
}

/* Add a packet that takes `time` and leaves after `wait` to a share that is `current` now. */
static __always_inline void add_to_share(struct share *share, __s64 current, __s64 now, __s64 wait, __s64 time)
{
	share->time = current + time;
	share->from = now;
	share->until = now + wait + time;
}
