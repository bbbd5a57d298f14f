/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* A busy pod's share of a full level is in proportion to its weight, which netqos.engine.usage.weights chooses.
 *
 * A weight is a fixed-point number. agent/netqos/model/weights.py has the same constants.
 */
#pragma once

#define UNIT_WEIGHT 16
#define MAX_WEIGHT (128 * UNIT_WEIGHT)
