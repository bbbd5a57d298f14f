"""Read from the user's kubeconfig what kubectl does not apply to a raw request by itself."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from netqos.cluster.model.documents import Json, mapping, sequence, text


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """The selected context.

    If the server's address has a path, as with Rancher, `get --raw` drops it up to kubectl 1.33 and keeps it from 1.34.
    `raw_flags` name the server without the path, so that every version needs it as the request's `path_prefix`.
    """

    namespace: str = "default"
    has_credential_plugin: bool = False
    path_prefix: str = ""
    raw_flags: tuple[str, ...] = ()


def context_of(kubeconfig: Json, flags: Sequence[str]) -> Context:
    """Combine the output of `kubectl config view` with flags of the form `--name=value`."""
    given = dict(flag.removeprefix("--").split("=", 1) for flag in flags)

    def entry(kind: str, default: str) -> Json:
        name = given.get(kind) or default
        return next(
            (
                dict(mapping(named_entry, kind))
                for named_entry in sequence(kubeconfig, f"{kind}s")
                if named_entry["name"] == name
            ),
            {},
        )

    context = entry("context", text(kubeconfig, "current-context"))
    cluster = entry("cluster", text(context, "cluster"))
    user = entry("user", text(context, "user"))
    server = given.get("server") or text(cluster, "server")
    try:
        prefix = urlsplit(server).path.rstrip("/") if "://" in server else ""
    except ValueError:  # kubectl reports the malformed address
        prefix = ""
    raw_flags = [f"--server={server.rstrip('/').removesuffix(prefix)}"]
    if (name := text(cluster, "tls-server-name")) and not given.keys() & {"server", "tls-server-name"}:
        raw_flags.append(f"--tls-server-name={name}")  # --server resets it
    return Context(
        namespace=text(context, "namespace") or "default",
        has_credential_plugin="exec" in user,
        path_prefix=prefix,
        raw_flags=tuple(raw_flags) if prefix else (),
    )
