"""Report the namespaces whose `defaultLevel` their project does not grant, before a pod is refused for it."""

from __future__ import annotations

from netqos.cluster.state.context import Context
from netqos.engine.pods.namespace_policy import permissions_in

NOT_GRANTED = "DefaultLevelNotGranted"


def report_ungranted_defaults(context: Context) -> None:
    """Write an Event on each such Namespace. A project's condition would differ between the clusters that share it."""
    for namespace in context.view.namespaces.values():
        rule = permissions_in(context.settings, namespace.name).rule
        project = context.view.project_of(namespace.name)
        if rule.default_level is None or project is None or project.spec is None:
            continue
        has_own_default = project.spec.defaults.level in rule.levels
        if rule.default_level not in project.spec.grants.levels and not has_own_default:
            message = (
                f"policy.namespaces gives this namespace the defaultLevel {rule.default_level.name.lower()}, which "
                f"NetworkProject {project.name} does not grant, so new pods that choose no level are refused "
                "(grant the level, or change the default)"
            )
            context.events.emit(namespace.ref, NOT_GRANTED, message, is_warning=True)
