"""The shapers that Redis runs under. Each shapes both directions to one total, with the default guarantees."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from bench.harness import crowd
from netqos.errors import Unsupported
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, Document, running, workload
from netqos.rig.node import Rig
from testbed import releases
from testbed.features import find
from testbed.namespaces import static_shapers
from testbed.namespaces.cut_totals import store_ingress_cut

UNSHAPED = "no shaping"
STATIC = "uplink HTB"
CAKE = "CAKE"
ONE_TIN = "CAKE without tins"
TC = "netqos tc"
EBPF = "netqos ebpf"
STOCK = "stock node"
TBF = "plain tbf"
HOLD = "ebpf with hold"
BACKENDS = {TC: "tc", EBPF: "ebpf"}
WITHOUT_WINDOWS = {"tc without windows": TC, "ebpf without windows": EBPF}
_AT = " at "


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """The total, and the pods' levels and egress limits. Only netqos has `level_settings`, and a `burst` on a limit.

    `crowd_pods` is the number of further pods in L1, from `crowd.add_devices`. Uplink HTB has no classes for them.
    Only netqos and a plain tbf apply `ingress_limits_bps`. tc starts with `ingress_cut_bps` as the estimator's limit.
    """

    total_bps: int
    levels: Mapping[str, Level]
    crowd_pods: int = 0
    limits_bps: Mapping[str, int] = field(default_factory=dict)
    ingress_limits_bps: Mapping[str, int] = field(default_factory=dict)
    burst: str | None = None
    cake_options: str = ""
    ingress_cut_bps: int | None = None
    level_settings: Mapping[str, object] = field(default_factory=dict)


def at_commit(shaper: str, commit: str) -> str:
    """Name the shaper that is another commit's daemon, with the backend of `TC` or `EBPF`."""
    return BACKENDS[shaper] + _AT + commit


def missing() -> list[str]:
    """Return the shapers whose qdisc this kernel lacks. Without fq, ebpf would only police."""
    qdiscs = {STOCK: "fq_codel", CAKE: "cake", ONE_TIN: "cake", EBPF: "fq", HOLD: "fq"}
    return [shaper for shaper, qdisc in qdiscs.items() if not find(qdisc).is_present]


@contextmanager
def shaped(rig: Rig, shaper: str, setup: Setup) -> Iterator[None]:
    """Shape the rig's node."""
    if setup.ingress_cut_bps:
        store_ingress_cut(rig, setup.ingress_cut_bps)
    env = None
    if _AT in shaper:
        backend, commit = shaper.split(_AT)
        env = releases.unpack(commit, rig.folder / "base")
        shaper = TC if backend == BACKENDS[TC] else EBPF
    loop = {"receiveWindows": False} if shaper in WITHOUT_WINDOWS else {}
    shaper = WITHOUT_WINDOWS.get(shaper, shaper)
    if shaper in {*BACKENDS, HOLD}:
        config = _config(rig, setup) | {"loop": loop}
        with _backend(shaper) as sections, running(rig, config | sections, env=env) as daemon:
            _check_enforcing(daemon)
            yield
        return
    if shaper == STATIC:
        _install_static(rig, setup)
    elif shaper == STOCK:  # it needs no margin, so it has the whole line
        static_shapers.install_stock(rig, line_bps=setup.total_bps * 100 // 98)
    elif shaper == CAKE:
        jobs = [name for name, level in setup.levels.items() if level is Level.L2]
        static_shapers.install_cake(
            rig, total_bps=setup.total_bps, options=setup.cake_options, bulk_pods=jobs
        )
    elif shaper == ONE_TIN:
        static_shapers.install_cake(rig, total_bps=setup.total_bps, options=setup.cake_options)
    elif shaper == TBF:
        for name, limit_bps in setup.ingress_limits_bps.items():
            static_shapers.install_tbf(rig, rig.pod(name).link, rate_bps=limit_bps)
    yield


@contextmanager
def _backend(shaper: str) -> Iterator[Document]:
    sections: Document
    with backend_sections(BACKENDS.get(shaper, "ebpf")) as sections:
        if shaper == HOLD:
            sections["backendOptions"]["ebpf"]["ingress"] = "hold"
        yield sections


def _check_enforcing(daemon: Daemon) -> None:
    """Raise `Unsupported` instead of measuring an unshaped node under netqos's name."""
    status = daemon.client.get("/v1/status")
    if not any(backend["enforces"] for backend in status["backends"].values()):
        raise Unsupported("; ".join(finding["message"] for finding in status["findings"]))


def _config(rig: Rig, setup: Setup) -> dict[str, object]:
    burst = {"egressBurst": setup.burst} if setup.burst else {}
    limits = {name: {"egress": bps, **burst} for name, bps in setup.limits_bps.items()}
    for name, bps in setup.ingress_limits_bps.items():
        limits.setdefault(name, {})["ingress"] = bps
    return {
        "node": {"bandwidth": {"tx": setup.total_bps, "rx": setup.total_bps}, "hostIngress": "auto"},
        "policy": {"enable": True, "levels": setup.level_settings},
        "workloads": [
            *(
                workload(rig, name, level, limits=limits.get(name, {}))
                for name, level in setup.levels.items()
            ),
            *crowd.workloads(setup.crowd_pods, level=lambda _number: Level.L1),
        ],
    }


def _install_static(rig: Rig, setup: Setup) -> None:
    bands = PerLevel(40, 30, 30).map(
        lambda percent: Band(guarantee_bps=setup.total_bps * percent // 100, ceiling_bps=setup.total_bps)
    )
    for direction in Direction:
        limits_bps = setup.limits_bps if direction is Direction.TX else {}
        leaves = {
            rig.pod(name).address: (level, limits_bps.get(name)) for name, level in setup.levels.items()
        }
        static_shapers.install_on_uplink(
            rig, leaves, total_bps=setup.total_bps, bands=bands, direction=direction
        )
