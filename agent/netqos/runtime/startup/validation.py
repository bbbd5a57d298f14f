"""Validate a configuration beyond its syntax: backends, their options, and the policy's amounts.

A configuration that fails here is rejected like one with a syntax error, so a typo never disables a backend. A plugin
that fails to load is not the file's fault: it becomes a finding, and the other backends continue.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from netqos.backend.registry import installed_names, refused_options
from netqos.engine.node.inactive_levels import inactive_levels
from netqos.engine.node.policy import merge_policies, policy_problems
from netqos.errors import Rejected
from netqos.model.health import Finding, warning
from netqos.model.inputs import Toggle
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, Issue, path_of, path_text
from netqos.runtime.backends.registry import make_context
from netqos.settings.loader import parse_documents
from netqos.settings.locations import levels_path
from netqos.settings.namespace_notices import unlimited_levels
from netqos.settings.values import AUTO_BACKEND, Settings
from netqos.sources.environment import (
    is_in_cluster,
    metrics_are_local,
    metrics_listen,
    resolve_kubernetes_auto,
)


def validate_settings(settings: Settings) -> Iterator[Issue]:
    """Yield every issue that would keep the settings from being applied as written on this host."""
    yield from validate_policy(resolve_kubernetes_auto(settings, in_cluster=is_in_cluster()))
    yield from validate_backends(settings)
    yield from validate_environment(settings)


def validate_environment(settings: Settings) -> Iterator[Issue]:
    """Yield an issue for an invalid environment variable that overrides a configuration key."""
    try:
        metrics_listen(settings.metrics_listen)
        metrics_are_local()
    except Rejected as problem:
        path = ("metrics", "listen")
        yield Issue(code=Code.POLICY, path=path, message=problem.message, hint=problem.hint)


def config_warnings(settings: Settings) -> Iterator[Finding]:
    """Yield the warnings about files that the daemon accepts."""
    yield from settings.notices
    yield from unlimited_levels(settings)
    yield from inactive_levels(settings, None, merge_policies(settings, None))
    yield from _fallback_capacity_warnings(settings)


def _fallback_capacity_warnings(settings: Settings) -> Iterator[Finding]:
    """Warn of amounts that do not fit a configured total which applies only to some nodes."""
    node = resolve_kubernetes_auto(settings, in_cluster=is_in_cluster())
    standalone = replace(node, kubernetes=replace(node.kubernetes, enable=Toggle.OFF))
    cases = {
        "if node.bandwidth applies (the link speed takes precedence)": standalone,
        **{
            f"if {pool.key} applies": replace(standalone, uplinks=None, bandwidth=pool.bandwidth)
            for pool in settings.pools
        },
    }
    known = set(validate_policy(node))
    places = {location.path: str(location) for location in settings.places.values()}
    for condition, case in cases.items():
        for issue in validate_policy(case):
            if issue not in known:
                message = f"{path_text(issue.path)}: {condition}: {issue.message}"
                yield warning(issue.code.value, places.get(issue.path, "policy"), message, hint=issue.hint)


def validate_policy(settings: Settings) -> Iterator[Issue]:
    """Yield the engine's objections to the policy, each at the key that set the amount."""
    for policy_problem in policy_problems(settings):
        level = policy_problem.problem.level
        bound = policy_problem.problem.bound
        place = settings.places.get((level, policy_problem.direction, bound))
        path = levels_path(level, policy_problem.direction, bound) if place is None else place.path
        yield Issue(
            code=Code.POLICY,
            path=path,
            message=policy_problem.problem.message,
            hint=policy_problem.problem.hint,
        )


def validate_backends(settings: Settings) -> Iterator[Issue]:
    """Yield an issue for each backend that is not installed and each option that a backend rejects."""
    installed = installed_names()
    if not settings.backends:
        yield Issue(
            code=Code.BACKEND,
            path=("backends",),
            message=(
                "the list is empty, so nothing would be enforced; allowed: one or "
                f"more of {join_alternatives(installed)}"
            ),
            hint="to disable network QoS, set policy.enable: false",
        )
    for place, name in enumerate(settings.backends):
        if name not in (*installed, AUTO_BACKEND):
            yield _not_installed(("backends", place), name, installed)
    for name in settings.backend_options:
        if name not in installed:
            yield _not_installed(("backendOptions", name), name, installed)
    named = [name for name in settings.backend_options if name in installed]
    for name, rejection in refused_options(
        named, lambda backend_name: make_context(settings, backend_name)
    ).items():
        for problem in rejection.problems or (rejection.message,):
            key, separator, message = problem.partition(": ")
            inside, details = (path_of(key), message) if separator and " " not in key else ((), problem)
            yield Issue(
                code=Code.BACKEND,
                path=("backendOptions", name, *inside),
                message=details,
                hint=rejection.hint,
            )


def _not_installed(path: tuple[str | int, ...], name: str, installed: Sequence[str]) -> Issue:
    return Issue(
        code=Code.BACKEND,
        path=path,
        message=f"{format_value(name)} is not installed; installed: {join_alternatives(installed)}",
        hint="correct the name, or install the package that provides this backend",
    )


parse_and_validate: Final = partial(parse_documents, check=validate_settings)
"""Parse and validate the configuration texts. Every mode of the daemon reads its files with this."""
