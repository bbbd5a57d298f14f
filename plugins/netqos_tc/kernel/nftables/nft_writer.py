"""Write the managed nft tables: the edge table as a whole, and the other with its rules, sets and elements."""

from __future__ import annotations

import errno
from collections.abc import Sequence
from typing import Final

from netqos.errors import NetqosError, Rejected
from netqos.linux.netlink import KernelError, Request
from netqos_tc.classifier import edge_script, matches, rules, script, table
from netqos_tc.kernel.jobs import ABSENT, Job, Outcome, Tools
from netqos_tc.kernel.nftables import nft
from netqos_tc.model import keys
from netqos_tc.model.edits import Edit
from netqos_tc.model.handles import RULES_MAP
from netqos_tc.model.keys import EdgeKey, ElementKey, ElementMap, RulesKey, SetKey
from netqos_tc.model.specs import EdgeSpec, ElementSpec, RulesSpec, SetSpec, Spec, TableSpec

_ELEMENTS_PER_TRANSACTION: Final = 200
"""Changing an element takes two messages. The ACKs of all must fit a socket buffer capped by net.core.rmem_max."""

_CHAINS_PER_TRANSACTION: Final = 100


class TableWriter:
    """Writes the tables for one plan. `commits` counts the transactions for rules, sets, elements and the edge."""

    def __init__(self, tools: Tools, outcome: Outcome) -> None:
        """Record every result in `outcome`."""
        self._tools = tools
        self._outcome = outcome
        self.commits = 0

    async def write_table(self, job: Job) -> None:
        """Create, repair or delete either table."""
        if isinstance(job.edit.key, EdgeKey):
            self._write_edge(job.edit.before, job.edit.after)
        else:
            await self._write_main(job.edit.before, job.edit.after)
        self._outcome.add(job, None)

    async def _write_main(self, before: Spec | None, after: Spec | None) -> None:
        runner = self._tools.nft()
        digests = self._tools.digests
        if isinstance(after, TableSpec):
            if not isinstance(before, TableSpec):
                runner.run(script.table_script(after))
            elif not await self._repair(before, after):
                # The repair fails if a map has another type, for example. The next pass adds the elements again.
                runner.run(script.removal_text() + script.table_script(after))
            digests.forget(table.CHAIN_NAMES)
        else:
            runner.run(script.removal_text())
            digests.read([])
            digests.save(self._tools.state)

    async def _repair(self, before: TableSpec, after: TableSpec) -> bool:
        """Repair the table in place, and return whether that was possible.

        A map that is declared again gets its elements back in the same transaction. Those that nft syntax cannot
        express follow at once; if the kernel rejects them, the next pass adds them.
        """
        reader = self._tools.reader.table
        renewed = before.outdated_maps & after.maps
        elements: dict[ElementKey, ElementSpec] = {}
        for which in ElementMap:
            elements |= await reader.elements(which) if which.value in renewed else {}
        chains = await reader.rules() if RULES_MAP in renewed else {}
        texts = {key: script.element_text(key, spec) for key, spec in elements.items()}
        jumps = (script.jump_text(key, spec) for key, spec in chains.items())
        later = [nft.add_element(key, elements[key]) for key, text in texts.items() if not text]
        try:
            self._tools.nft().run("".join([script.repair_text(before, after), *texts.values(), *jumps]))
        except Rejected:
            return False
        for start in range(0, len(later), _ELEMENTS_PER_TRANSACTION):
            batch = later[start : start + _ELEMENTS_PER_TRANSACTION]
            await self._tools.netfilter.transact(batch, begin=nft.batch_begin(), end=nft.batch_end())
        return True

    def _write_edge(self, before: Spec | None, after: Spec | None) -> None:
        """Create, change or delete the edge table. If a change in place fails, replace it in one transaction."""
        if not (
            isinstance(before, EdgeSpec) and isinstance(after, EdgeSpec) and self._change_edge(before, after)
        ):
            creation = edge_script.creation_text(after) if isinstance(after, EdgeSpec) else ""
            self._tools.nft().run(edge_script.removal_text() + creation)
            self._tools.reader.edge.digests.read([])
            self._tools.reader.edge.digests.save(self._tools.state)
        self.commits += 1

    def _change_edge(self, before: EdgeSpec, after: EdgeSpec) -> bool:
        if not edge_script.can_change(before):
            return False
        try:
            self._tools.nft().run(edge_script.change_text(before, after))
        except NetqosError:
            return False
        self._tools.reader.edge.digests.forget(edge_script.changed_chains(before, after))
        return True

    async def write_rules(self, jobs: Sequence[Job]) -> None:
        """Write chains or sets in batches. If a batch is rejected, write its objects one by one."""
        ready = [job for job in jobs if not await self._outcome.skips(job)]
        for start in range(0, len(ready), _CHAINS_PER_TRANSACTION):
            batch = ready[start : start + _CHAINS_PER_TRANSACTION]
            try:
                await self._commit_rules(*batch)
            except NetqosError:
                for job in batch:
                    await self._outcome.attempt(job, self._commit_rules)

    async def write_elements(self, jobs: Sequence[Job]) -> None:
        """Write map elements in batches, and the net_cls classids that replace cgroup elements under cgroup v1."""
        ready = [job for job in jobs if not await self._outcome.skips(job)]
        for job in filter(_is_net_cls, ready):
            self._outcome.add(job, self._write_net_cls(job.edit))
        ready = [job for job in ready if not _is_net_cls(job)]
        for start in range(0, len(ready), _ELEMENTS_PER_TRANSACTION):
            await self._commit_elements(ready[start : start + _ELEMENTS_PER_TRANSACTION])

    async def _commit_rules(self, *jobs: Job) -> None:
        self._tools.nft().run("".join(_rules_text(job.edit) for job in jobs))
        self.commits += 1
        self._tools.digests.forget(
            keys.chain_name(job.edit.key) for job in jobs if isinstance(job.edit.key, RulesKey)
        )
        for job in jobs:
            self._outcome.add(job, None)

    async def _commit_elements(self, jobs: list[Job]) -> None:
        """Commit one transaction, repeating it without the elements that the kernel rejects."""
        while jobs:
            requests = [(job, request) for job in jobs for request in _element_requests(job.edit)]
            replies = await self._tools.netfilter.transact(
                [request for _job, request in requests], begin=nft.batch_begin(), end=nft.batch_end()
            )
            errors = {
                id(job): error for (job, _), error in zip(requests, replies, strict=True) if error is not None
            }
            self.commits += not errors
            for job in jobs:
                error = errors.get(id(job))
                is_already_deleted = error is not None and job.edit.after is None and error.code in ABSENT
                if not errors or is_already_deleted:
                    self._outcome.add(job, None)
                elif error is not None:
                    self._outcome.add(job, error)
            jobs = [job for job in jobs if errors and id(job) not in errors]

    def _write_net_cls(self, edit: Edit) -> KernelError | None:
        assert isinstance(edit.key, ElementKey)
        if self._tools.net_classes is None:
            return KernelError(code=errno.ENOENT)
        element = edit.after if isinstance(edit.after, ElementSpec) else None
        return self._tools.net_classes.write(str(edit.key.value), element)


def _rules_text(edit: Edit) -> str:
    if isinstance(edit.key, SetKey):
        if isinstance(edit.after, SetSpec):
            return matches.create_set_script(edit.key, edit.after)
        return matches.delete_set_script(edit.key)
    assert isinstance(edit.key, RulesKey)
    before, after = (spec if isinstance(spec, RulesSpec) else None for spec in (edit.before, edit.after))
    return rules.change_text(edit.key, before, after)


def _is_net_cls(job: Job) -> bool:
    return isinstance(job.edit.key, ElementKey) and job.edit.key.map is ElementMap.NC


def _element_requests(edit: Edit) -> list[Request]:
    assert isinstance(edit.key, ElementKey)
    requests = [] if edit.before is None else [nft.delete_element(edit.key)]
    if isinstance(edit.after, ElementSpec):
        requests.append(nft.add_element(edit.key, edit.after))
    return requests
