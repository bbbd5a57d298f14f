"""Checks of the configuration, the running daemon and the backends."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import netqos
from netqos.backend import Backend, Capabilities
from netqos.cli.arguments import CONFIG
from netqos.cli.client import InputRejected, Problem, StatusClient
from netqos.cli.doctor import network
from netqos.cli.doctor.check import Check, fail, from_findings, ok, warn
from netqos.cli.local import NoSuchFile, all_backends, load_settings, load_settings_or_last_good
from netqos.cli.output.format import count
from netqos.cli.output.summary import DIRECTION_NAMES, is_concern
from netqos.cli.output.windows import node_windows_text
from netqos.engine.compose import compose
from netqos.errors import NetqosError, Rejected
from netqos.host.network.links import LinkReport
from netqos.host.state import StateFolder
from netqos.linux import bpf
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.desired import Band, DesiredDirection, DesiredState, DesiredUplink
from netqos.model.finding_codes import SHAPING_BYPASSED
from netqos.model.health import error
from netqos.model.inputs import NodeFacts
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.runtime.backends.choice import BECAUSE, EBPF, Probe, Verdict, choose, why_pods_need_ebpf
from netqos.runtime.backends.first_choice import assess
from netqos.runtime.backends.registry import NAME, build_backends, load_first_choice
from netqos.runtime.backends.runner import PROBE_DEADLINE_S
from netqos.settings.values import AUTO_BACKEND, Settings
from netqos.sources.environment import is_in_cluster, resolve_kubernetes_auto

ASSUMED_BPS = 1_000_000_000

_MOSTLY_COVERED: Final = 0.9
"""Below this share of the downloads, the check of the receive windows has a hint."""


def configuration(given: str | None) -> tuple[list[Check], Settings]:
    """Validate the configuration; return the checks and the settings.

    For an invalid configuration these are the last good settings, as in the daemon, or else the defaults. Raises
    `NoSuchFile` if the given file is missing.
    """
    path = given or CONFIG
    try:
        settings, note = load_settings(given)
    except NoSuchFile:
        raise
    except InputRejected as problem:
        checks = [fail("configuration", message) for message in problem.problems]
        hint = f"netqosd --check-config --config {path}"
        settings = Settings()
        message = problem.message
        with contextlib.suppress(InputRejected, Rejected):
            settings, _ = load_settings_or_last_good(given)
            message += "; the other checks use the last good one"
        return [*checks, fail("configuration", message, hint)], settings
    if note:
        hint = "every key is explained in the source's systemd/netqos.yaml"
        return [warn("configuration", note, hint)], settings
    return [ok("configuration", f"{path} is valid")], settings


def daemon(client: StatusClient) -> list[Check]:
    """Check that the daemon responds, has this version, is ready and reports no errors."""
    try:
        status = client.get("/v1/status")
        version = str(status["version"])
        ready = status["ready"] is True
        errors = [finding for finding in status["findings"] if finding["severity"] == "error"]
    except Problem as problem:
        return [warn("daemon", problem.message, problem.hint)]
    except (KeyError, TypeError):
        return [fail("daemon", f"the server at {client.path} is not netqosd")]
    checks = [ok("daemon", f"netqosd {version} is listening at {client.path}")]
    if version != netqos.__version__:
        checks.append(
            warn(
                "daemon",
                f"netqosd is {version}, but netqosctl is {netqos.__version__}",
                "restart it: systemctl restart netqosd",
            )
        )
    if not ready:
        checks.append(warn("daemon", "it is not ready yet", "netqosctl status shows what it is waiting for"))
    if errors:
        checks.append(
            fail("daemon", f"it reports {count(len(errors), 'error')}", "netqosctl status shows them")
        )
    return checks


def ignore_counting_programs(client: StatusClient) -> None:
    """Keep the daemon's counting programs from passing for foreign ones. Their names take CAP_SYS_ADMIN to read."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        bpf.UNLISTED.update(client.get("/v1/node")["counting_programs"])


def uplink_totals(client: StatusClient) -> dict[str, int]:
    """Return the egress total of each uplink that has one. Only the daemon knows a total that comes from Kubernetes."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        totals = {uplink["name"]: uplink["total_bps"]["tx"] for uplink in client.get("/v1/node")["uplinks"]}
        return {name: total_bps for name, total_bps in totals.items() if total_bps}
    return {}


def may_have_pods(client: StatusClient) -> bool:
    """Check whether a pod with an address of its own runs on the node, or the daemon cannot tell."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        return any(
            pod["namespace"] and pod["addresses"] and not pod["host_network"]
            for pod in client.get("/v1/pods")["pods"]
        )
    return True


def receive_windows(client: StatusClient) -> list[Check]:
    """Say whether the daemon lowers receive windows. A node without them is still shaped, so nothing here warns."""
    hint = "the downloads are still shaped, with more headroom; docs/windows.md lists what windows need"
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        if problems := client.get("/v1/node")["window_problems"]:
            return [
                ok("receive windows", f"some or all downloads keep their own windows: {problem}", hint)
                for problem in problems
            ]
        if windows := client.get("/v1/status")["receive_windows"]:
            is_partial = windows["bounded_share"] is not None and windows["bounded_share"] < _MOSTLY_COVERED
            next_step = (
                "`netqosctl explain POD` or `netqosctl explain host:downloads` says why downloads are left alone"
                if is_partial
                else ""
            )
            return [ok("receive windows", node_windows_text(windows), next_step)]
    return []


def bypasses(client: StatusClient) -> list[Check]:
    """Report the traffic that the daemon has seen to bypass shaping."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        return [
            warn("pod network", finding["message"], finding["hint"])
            for finding in client.get("/v1/status")["findings"]
            if finding["code"] == SHAPING_BYPASSED
        ]
    return []


def protection(client: StatusClient) -> list[Check]:
    """Report each direction in which the services may have suffered."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        status = client.get("/v1/status")
        answers = {DIRECTION_NAMES[key]: link["protection"] for key, link in status["directions"].items()}
        return [
            warn("link", f"{name}: {answer['message']}", answer["hint"])
            for name, answer in answers.items()
            if is_concern(answer)
        ]
    return []


def running(client: StatusClient) -> list[str]:
    """Return the daemon's working backends, which a NodeSLO can select too."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        states = client.get("/v1/status")["backends"]
        return [name for name, backend in states.items() if backend["state"] != "unavailable"]
    return []


def backend_choice(
    settings: Settings, links: LinkReport, client: StatusClient
) -> tuple[list[Check], tuple[str, ...]]:
    """Resolve `auto` as the daemon would with this process's rights. Return the checks and the backends' names."""

    async def probe(name: str) -> Capabilities:
        created, findings = build_backends(settings, [name])
        for backend in created:
            try:
                return await asyncio.wait_for(backend.probe(), PROBE_DEADLINE_S)
            except Exception as problem:  # noqa: BLE001 - isolates the plugin, so that the other checks run
                findings.append(error("backend-failed", f"backend {name}", _describe(problem)))
            finally:
                await backend.close()
        return Capabilities(available=False, findings=tuple(findings))

    verdict = None
    ebpf_reason = why_pods_need_ebpf(links.pod_network, network.egress_filter(links))
    if AUTO_BACKEND in settings.backends and not ebpf_reason:
        verdict = _daemons_verdict(client) or _local_verdict(settings, links, probe)
    choice = asyncio.run(choose(settings.backends, ebpf_reason, probe, verdict=verdict))
    checks = [ok("backends", f"auto chooses {choice.reason}")] if choice.reason else []
    return [*checks, *from_findings("backends", choice.findings)], choice.names


def _daemons_verdict(client: StatusClient) -> Verdict | None:
    """Return what the running daemon chose. Only it knows a total that comes from Kubernetes."""
    with contextlib.suppress(Problem, KeyError, TypeError):  # `daemon` reports these
        backend, _, reason = str(client.get("/v1/status")["backend_reason"]).partition(BECAUSE)
        if reason:
            return Verdict(backend=backend, reason=reason)
    return None


def _local_verdict(settings: Settings, links: LinkReport, probe: Probe) -> Verdict | None:
    """Return the saved verdict, or else that for the totals of the configuration and the NICs."""
    desired = compose(
        settings=settings,
        slo=None,
        pods=(),
        overrides={},
        node=NodeFacts(name="", uplinks=links.uplinks, tunnels=links.tunnels),
        last_good=EMPTY_LAST_GOOD,
        complete=True,
    ).desired
    first_choice = load_first_choice(StateFolder(Path(settings.paths.state)))
    if first_choice.verdict is not None:
        return first_choice.verdict_for(desired)
    settings = resolve_kubernetes_auto(settings, in_cluster=is_in_cluster())
    return asyncio.run(assess(settings, desired, build=build_backends, probe=probe))


def backends(settings: Settings, links: LinkReport) -> list[Check]:
    """Probe every installed backend on this host."""
    installed, problems = all_backends(settings)
    checks = from_findings("backends", problems)
    for backend in installed:
        if backend.name != NAME:
            checks += asyncio.run(_probe(backend, _sample_state(links), settings.backends))
    return checks


def _describe(problem: Exception) -> str:
    if isinstance(problem, TimeoutError):
        return f"no response within {PROBE_DEADLINE_S:g} s"
    return str(problem) if isinstance(problem, NetqosError) else f"{type(problem).__name__}: {problem}"


async def _probe(backend: Backend, desired: DesiredState, configured: Collection[str]) -> list[Check]:
    """Report a backend's capabilities and the obstacles to it, also if it is not configured.

    The exception is ebpf on a node without it, and every other backend on a node with it. Such a backend would take
    the objects of the configured one for obstacles, so only its capabilities are reported.
    """
    name = f"backend {backend.name}"
    is_used = backend.name in configured
    is_relevant = is_used or EBPF not in {backend.name, *configured}
    modes: Mapping[Direction, str] = {}
    try:
        async with asyncio.timeout(PROBE_DEADLINE_S):
            capabilities = await backend.probe()
            findings = list(capabilities.findings)
            if capabilities.available and is_relevant:
                plan = backend.plan(desired, await backend.observe())
                modes = plan.modes
                findings += plan.findings
    except NetqosError as problem:
        return (
            [fail(name, problem.message, problem.hint)]
            if is_used
            else [warn(name, problem.message, problem.hint)]
        )
    except Exception as problem:  # noqa: BLE001 - isolates the plugin, so that the other checks run
        verdict = fail if is_relevant else warn
        return [verdict(name, _describe(problem), "see docs/writing-a-backend.md")]
    finally:
        await backend.close()
    if not capabilities.available and not is_used:
        reasons = "; ".join(finding.message for finding in capabilities.findings) or "no reason given"
        return [ok(name, f"unavailable on this host, but not configured ({reasons})")]
    described = _describe_capabilities(name, capabilities, modes)
    if not is_relevant:
        return [ok(name, f"not configured ({described.text})")]
    return [described, *from_findings(name, dict.fromkeys(findings))]


def _describe_capabilities(name: str, capabilities: Capabilities, modes: Mapping[Direction, str]) -> Check:
    if not capabilities.available:
        return fail(name, "unavailable on this host", "the next lines say what is missing")
    features = [
        f"shapes {direction.pod_word}" + (f" in {modes[direction]} mode" if direction in modes else "")
        for direction in Direction
        if direction in capabilities.enforces
    ]
    features += ["limits pods"] * capabilities.limits + ["enforces rules inside a pod"] * capabilities.rules
    features += ["supports borrowing"] * capabilities.lends
    return ok(name, ", ".join(features) or "publishes files")


def _sample_state(links: LinkReport) -> DesiredState:
    """Build a desired state with network QoS on, to collect a backend's planning findings. It is never applied."""
    third = ASSUMED_BPS // 3
    band = Band(guarantee_bps=third, ceiling_bps=ASSUMED_BPS)
    direction = DesiredDirection(total_bps=ASSUMED_BPS, levels=PerLevel(band, band, band))
    devices = [
        DesiredUplink(
            name=uplink.name,
            index=uplink.index,
            mtu=uplink.mtu,
            total_bps=PerDirection(tx=ASSUMED_BPS, rx=ASSUMED_BPS),
        )
        for uplink in links.uplinks
        if uplink.present
    ]
    return DesiredState(
        enabled=True,
        complete=True,
        uplinks=tuple(devices),
        directions=PerDirection(tx=direction, rx=direction),
        pods=(),
    )
