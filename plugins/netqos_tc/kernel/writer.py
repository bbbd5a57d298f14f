"""Apply a plan's operations to the kernel, in order and in batches, with a result for each operation.

A failed operation blocks only the operations that depend on it, so one broken pod never holds up the others.
"""

from __future__ import annotations

import errno
import itertools
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final, assert_never

from netqos.backend import takeover
from netqos.linux.netlink import KernelError, Request
from netqos.linux.traffic_control import tc_requests
from netqos.linux.traffic_control.clsact import Clsact
from netqos.linux.traffic_control.qdiscs import delete_root
from netqos.model.plan import ApplyResult, Operation
from netqos_tc.kernel import leaf_children
from netqos_tc.kernel.jobs import (
    ABSENT,
    INCOMPLETE,
    Job,
    Outcome,
    Tools,
    Transport,
    by_transport,
    incomplete_trees,
    independent_batches,
    jobs_of,
)
from netqos_tc.kernel.nftables.nft_writer import TableWriter
from netqos_tc.kernel.prerequisites import Prerequisites
from netqos_tc.kernel.tc import htb, leaf_qdiscs, redirect
from netqos_tc.kernel.tc.limiters import LimiterWriter
from netqos_tc.model import handles
from netqos_tc.model.edits import Edit
from netqos_tc.model.keys import (
    ClassKey,
    FilterKey,
    LimiterKey,
    LinkKey,
    ProgramKey,
    QueueKey,
    RedirectKey,
    RootKey,
)
from netqos_tc.model.specs import (
    ClassSpec,
    FilterSpec,
    LeafQueueSpec,
    LimiterSpec,
    LinkSpec,
    ProgramSpec,
    RedirectSpec,
    RootSpec,
    Spec,
)

DRAIN_S: Final = 1.0
"""The longest wait for queued packets to leave the classes that are about to be deleted."""

_DRAIN_STEP_S: Final = 0.005


class Writer:
    """Applies one plan."""

    def __init__(self, tools: Tools) -> None:
        """Write through `tools`."""
        self._tools = tools
        self._outcome = Outcome(Prerequisites(tools.reader))
        self._table = TableWriter(tools, self._outcome)

    @property
    def commits(self) -> int:
        """The number of nftables transactions committed for rules, sets and elements."""
        return self._table.commits

    async def apply(self, operations: Sequence[Operation]) -> ApplyResult:
        """Apply the operations. An exception raised for one of them becomes its failure."""
        outcome = self._outcome
        all_jobs = jobs_of(operations)
        self._reject_incomplete_trees(all_jobs)
        for transport, jobs in by_transport([job for job in all_jobs if job.edit.key not in outcome.failed]):
            await self._write(transport, jobs)
        await self._delete_dangling_redirects(all_jobs)
        return ApplyResult(applied=outcome.applied, failures=tuple(outcome.failures))

    async def _write(self, transport: Transport, jobs: Sequence[Job]) -> None:
        match transport:
            case Transport.TABLE | Transport.RESTORE_ROOT | Transport.ONE_BY_ONE:
                write = {
                    Transport.TABLE: self._table.write_table,
                    Transport.RESTORE_ROOT: self._restore_root,
                    Transport.ONE_BY_ONE: self._write_at_hook,
                }[transport]
                for job in jobs:
                    await self._outcome.attempt(job, write)
            case Transport.ELEMENTS:
                await self._table.write_elements(jobs)
            case Transport.SETS | Transport.RULES:
                await self._table.write_rules(jobs)
            case Transport.DRAIN_AND_DELETE | Transport.RTNETLINK:
                if transport is Transport.DRAIN_AND_DELETE:
                    await self._drain(jobs)
                for batch in independent_batches(jobs):
                    await self._write_batch(batch)
            case _:
                assert_never(transport)

    def _reject_incomplete_trees(self, jobs: Sequence[Job]) -> None:
        """Fail each root qdisc that would get only part of a tree. Its classes are then skipped."""
        for job, minor in incomplete_trees(jobs):
            assert isinstance(job.edit.key, RootKey)
            missing = handles.text(handles.class_id(minor, job.edit.key.ifindex))
            self._outcome.fail(job, INCOMPLETE, f"the plan lacks class {missing}, which every tree needs")

    async def _delete_dangling_redirects(self, jobs: Sequence[Job]) -> None:
        """Delete each redirect that has no target and could not be repaired, because it drops every packet."""
        await self._tools.route.write(
            [
                redirect.delete_redirect(job.edit.key.ifindex)
                for job in jobs
                if job.edit.key in self._outcome.failed
                and isinstance(job.edit.key, RedirectKey)
                and isinstance(job.edit.before, RedirectSpec)
                and job.edit.before.target == 0
            ]
        )

    async def _write_batch(self, jobs: Sequence[Job]) -> None:
        awaiting_child = []
        for job, error in await self._send(jobs, self._requests):
            if error is None and isinstance(job.edit.after, LeafQueueSpec) and job.edit.after.has_child:
                awaiting_child.append(job)
            else:
                self._outcome.add(job, error)
        if awaiting_child:
            for job, error in await self._send(awaiting_child, self._child_requests):
                self._outcome.add(job, error)

    async def _send(
        self, jobs: Sequence[Job], requests_for: Callable[[Edit], Awaitable[list[Request]]]
    ) -> list[tuple[Job, KernelError | None]]:
        """Write the jobs' requests together, and return the first error of each job that was attempted."""
        encoded: list[tuple[Job, list[Request]]] = []
        results = []

        async def encode(job: Job) -> None:
            encoded.append((job, await requests_for(job.edit)))

        for job in jobs:
            await self._outcome.attempt(job, encode)
        replies = iter(await self._tools.route.write([request for _job, own in encoded for request in own]))
        for job, requests in encoded:
            errors = [
                error
                for request, error in zip(requests, itertools.islice(replies, len(requests)), strict=True)
                if error is not None
                and not (redirect.is_harmless_error(request, error.code) or htb.deletes_hash_table(request))
            ]
            if job.edit.after is None and all(error.code in ABSENT for error in errors):
                errors = []
            if any(error.code == errno.ENODEV for error in errors) and await self._lost_its_device(job.edit):
                errors = []
            results.append((job, errors[0] if errors else None))
        return results

    async def _child_requests(self, edit: Edit) -> list[Request]:
        assert isinstance(edit.key, QueueKey)
        assert isinstance(edit.after, LeafQueueSpec)
        return [await leaf_children.request(self._tools.route, edit.key, edit.before, edit.after)]

    async def _write_at_hook(self, job: Job) -> None:
        """Write a limiter or a program. Each step depends on which filters the hook has after the step before."""
        tools = self._tools
        key = job.edit.key
        before = job.edit.before
        after = job.edit.after
        if isinstance(key, LimiterKey):
            writer = LimiterWriter(tools.route, tools.program)
            if isinstance(after, LimiterSpec):
                await writer.write(key, before if isinstance(before, LimiterSpec) else None, after)
            else:
                await writer.delete(key)
        elif isinstance(key, ProgramKey):
            clsact = Clsact(tools.route)
            if isinstance(after, ProgramSpec):
                fd = tools.program(key.name)
                await clsact.attach(key.ifindex, "egress", key.name, fd=fd, owns_qdisc=after.owns_hook)
            else:
                await clsact.detach(key.ifindex, "egress", key.name)
        self._outcome.add(job, None)

    async def _lost_its_device(self, edit: Edit) -> bool:
        """Check whether a redirect's device was deleted since the plan was made, which is not a failure."""
        return isinstance(edit.key, RedirectKey) and await self._tools.reader.link(edit.key.ifindex) is None

    async def _requests(self, edit: Edit) -> list[Request]:
        match edit:
            case Edit(key=LinkKey(ifindex)):
                return _link_requests(ifindex, edit.before, edit.after)
            case Edit(key=RedirectKey(ifindex)):
                return await self._redirect_requests(ifindex, edit.before, edit.after)
            case Edit(key=RootKey(ifindex), before=before, after=RootSpec() as spec):
                if before is None and ifindex != handles.IFB_INDEX:
                    await self._save_root(edit, ifindex)
                return [*([] if before is None else [delete_root(ifindex)]), htb.make_root(ifindex, spec)]
            case Edit(key=ClassKey(ifindex, minor), before=before, after=ClassSpec() as spec):
                return _class_requests(ifindex, minor, spec, create=before is None)
            case Edit(key=ClassKey(ifindex, minor), after=None):
                return [htb.delete_class(ifindex, minor)]
            case Edit(key=QueueKey(ifindex, minor), before=before, after=LeafQueueSpec() as spec):
                return leaf_qdiscs.requests(ifindex, minor, before, spec)
            case Edit(key=FilterKey() as key):
                return _filter_requests(key, edit.before, edit.after)
            case _:
                raise TypeError(f"no request for {edit.key} from {edit.before} to {edit.after}")

    async def _redirect_requests(
        self, ifindex: int, before: Spec | None, after: Spec | None
    ) -> list[Request]:
        """Leave foreign filters in place. Delete a clsact qdisc only if netqos created it and nothing else uses it."""
        hooks = self._tools.reader.hooks
        if not isinstance(after, RedirectSpec):
            owns_hook = isinstance(before, RedirectSpec) and before.owns_hook
            is_last = owns_hook and await hooks.has_no_foreign_filters(ifindex)
            return [tc_requests.delete_clsact(ifindex) if is_last else redirect.delete_redirect(ifindex)]
        requests = [] if before is None else [redirect.delete_redirect(ifindex)]
        if after.owns_hook and not await hooks.has_clsact(ifindex):
            requests.append(tc_requests.make_clsact(ifindex))
        program = self._tools.program("") if after.uses_bpf_classifier else -1
        return [*requests, *redirect.make_redirect(ifindex, after, program)]

    async def _save_root(self, edit: Edit, ifindex: int) -> None:
        observed_root = await self._tools.reader.foreign_root(ifindex)
        # Without the device, the write fails with ENODEV, which names the real cause.
        if observed_root == edit.original_root or await self._tools.reader.link(ifindex) is not None:
            takeover.save(self._tools.state, edit.device, observed=observed_root, planned=edit.original_root)

    async def _restore_root(self, job: Job) -> None:
        edit = job.edit
        tools = self._tools
        error = None
        assert isinstance(edit.key, RootKey)
        if await tools.reader.has_managed_root(edit.key.ifindex):
            error = await takeover.restore(
                tools.route, tools.state, edit.key.ifindex, edit.device, original=edit.original_root
            )
        self._outcome.add(job, error)

    async def _drain(self, jobs: Sequence[Job]) -> None:
        """Wait until the classes or the IFB about to be deleted are empty, for at most `DRAIN_S` in total."""
        deadline_s = self._tools.monotonic() + DRAIN_S
        waiting = [job.edit.key for job in jobs if isinstance(job.edit.key, ClassKey | LinkKey)]
        while True:
            waiting = [key for key in waiting if await self._backlog(key)]
            if not waiting or self._tools.monotonic() >= deadline_s:
                return
            await self._tools.sleep(_DRAIN_STEP_S)

    async def _backlog(self, key: ClassKey | LinkKey) -> int:
        reader = self._tools.reader
        root_or_class = (
            await reader.managed_root(key.ifindex)
            if isinstance(key, LinkKey)
            else await reader.htb_class(key.ifindex, key.minor)
        )
        return root_or_class.counters.backlog_packets if root_or_class is not None else 0


def _class_requests(ifindex: int, minor: int, spec: ClassSpec, *, create: bool) -> list[Request]:
    """HTB fills a class's buckets when it creates the class, but not when it changes it (htb_change_class)."""
    if create and spec.starts_empty:
        empty = htb.make_class(ifindex, minor, replace(spec, cbuffer=1), create=True)
        return [empty, htb.make_class(ifindex, minor, spec, create=False)]
    return [htb.make_class(ifindex, minor, spec, create=create)]


def _link_requests(ifindex: int, before: Spec | None, after: Spec | None) -> list[Request]:
    if not isinstance(after, LinkSpec):
        return [redirect.delete_link(ifindex)]
    if isinstance(before, LinkSpec):
        return redirect.change_link(ifindex, before, after)
    return redirect.make_link(ifindex, after)


def _filter_requests(key: FilterKey, before: Spec | None, after: Spec | None) -> list[Request]:
    requests = []
    if isinstance(before, FilterSpec):
        requests += [htb.delete_filter(key, before.protocol, handle) for handle in before.tables]
        requests.append(htb.delete_filter(key, before.protocol))
    if isinstance(after, FilterSpec):
        requests.append(htb.make_filter(key.ifindex, key.preference, after))
    return requests
