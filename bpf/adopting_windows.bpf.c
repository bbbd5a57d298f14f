// SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause)
/* The programs of windows.bpf.c, which here also adopt running connections (windows/adoption.h).
 *
 * That needs CAP_PERFMON and the kernel's BTF. Without either, an object that merely contains the code fails to load, so
 * the agent tries this one first and then the other.
 */

#define READS_SOCKETS 1

#include "windows.bpf.c"
