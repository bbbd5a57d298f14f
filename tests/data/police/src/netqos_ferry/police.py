"""The police backend: drops the packets that exceed a pod's egress limit."""

from dataclasses import dataclass, field

from netqos.backend import Backend, BackendContext, Capabilities
from netqos.engine.reconcile import diff
from netqos.errors import NetqosError, Retryable
from netqos.model.desired import DesiredState
from netqos.model.levels import Direction
from netqos.model.plan import ApplyResult, Failure, ObservedState, Operation, Plan, Verb

NETQOS_API = 1
TABLE = "inet police"  # the mark: everything in this table is managed
CHAIN = f"{TABLE} egress"
UNITS = {"bytes": 1, "kbytes": 1024, "mbytes": 1024**2}


@dataclass(frozen=True)
class Policer:
    bytes_per_s: int
    handle: int = field(default=0, compare=False)  # assigned by the kernel, so not compared


def create(context: BackendContext) -> Backend:
    return Police(context)


class Police:
    """Objects by key: `TABLE` for the table with its chain, and an address for each rule."""

    def __init__(self, context: BackendContext) -> None:
        self.name, self.context = context.name, context
        self.last: dict | None = None

    async def probe(self) -> Capabilities:
        return Capabilities(available=True, enforces=frozenset({Direction.TX}))

    async def observe(self) -> ObservedState:
        self.last = self.read()
        return ObservedState(ours=self.last)

    def read(self) -> dict:
        try:
            listed = self.context.nft().query(f"list chain {CHAIN}")["nftables"]
        except Retryable:
            return {}
        objects = {TABLE: True}
        for rule in (nft_object["rule"] for nft_object in listed if "rule" in nft_object):
            limit = next(expression["limit"] for expression in rule["expr"] if "limit" in expression)
            objects[rule["comment"]] = Policer(limit["rate"] * UNITS[limit["rate_unit"]], rule["handle"])
        return objects

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        rules = {
            address: Policer(pod.limits_bps.tx // 8)
            for pod in desired.pods
            if pod.limits_bps.tx is not None
            for address in pod.addresses
        }
        changes = diff({TABLE: True, **rules} if rules else {}, observed.ours)
        writes = [operation(Verb.CREATE, key, spec) for key, spec in changes.creates.items()]
        writes += [
            operation(Verb.CHANGE, key, change.new, change.old) for key, change in changes.changes.items()
        ]
        deletes = [operation(Verb.DELETE, key, None, old) for key, old in reversed(changes.deletes.items())]
        if not desired.complete:
            return Plan(backend=self.name, operations=tuple(writes), deferred=tuple(deletes))
        return Plan(backend=self.name, operations=(*writes, *deletes))

    async def apply(self, plan: Plan) -> ApplyResult:
        failures = []
        for planned_operation in plan.operations:
            try:
                self.context.nft().run(planned_operation.payload)
            except NetqosError as error:
                failures.append(Failure(operation=planned_operation, code="nft", message=str(error)))
        self.last = self.read()
        return ApplyResult(applied=len(plan.operations) - len(failures), failures=tuple(failures))

    async def is_untouched(self) -> bool:
        return self.read() == self.last

    def fast_path(self) -> None:
        return None

    async def counters(self) -> dict:
        return {}

    async def close(self) -> None:
        pass


def operation(verb: Verb, key: str, new: Policer | None, old: Policer | None = None) -> Operation:
    if key == TABLE and verb is Verb.DELETE:
        command = f"delete table {TABLE}"
    elif key == TABLE:
        command = f"add table {TABLE}; add chain {CHAIN} {{ type filter hook forward priority 0; }}"
    elif new is None:
        command = f"delete rule {CHAIN} handle {old.handle}"
    else:
        start = f"replace rule {CHAIN} handle {old.handle}" if old else f"add rule {CHAIN}"
        match = f"{'ip6' if ':' in key else 'ip'} saddr {key}"
        command = f'{start} {match} limit rate over {new.bytes_per_s} bytes/second drop comment "{key}"'
    return Operation(verb=verb, subject=f"policer {key}", detail=command, payload=command)
