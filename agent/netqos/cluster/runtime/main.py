"""Entry point of netqos-controller. Exit codes: 0 after a signal, 1 if it cannot run, 2 for invalid input."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import replace

from netqos.cluster.model.keys import NAME
from netqos.cluster.runtime.flags import parse_flags
from netqos.cluster.state.options import load_settings
from netqos.errors import NetqosError, Rejected
from netqos.settings.values import LogSettings
from netqos.sources.environment import find_kubeconfig
from netqos.telemetry.logs import Logs

_EXTRA_MODULES = frozenset({"aiohttp", "yarl", "cryptography", "grpc", "google", "uvloop"})


def main(argv: Sequence[str] | None = None) -> int:
    """Run the controller or one of its commands with `argv` (default: sys.argv), and return the exit code."""
    try:
        return _dispatch(sys.argv[1:] if argv is None else argv)
    except ModuleNotFoundError as problem:
        if (problem.name or "").partition(".")[0] not in _EXTRA_MODULES:
            raise
        _report(
            f"the Python module {problem.name} is missing (install the extra: pip install 'netqos[cluster]')"
        )
        return 1
    except Rejected as problem:
        for line in problem.problems or (str(problem),):
            _report(line)
        return 2
    except NetqosError as problem:
        _report(str(problem))
        return 1
    except KeyboardInterrupt:
        return 130


def _dispatch(argv: Sequence[str]) -> int:
    if argv and argv[0] in {"manifests", "uninstall"}:
        from netqos.cluster.manifests import command  # noqa: PLC0415 needs the extra; --help does not

        return command.main(argv)
    options = parse_flags(argv)
    options = replace(options, kubeconfig=find_kubeconfig(options.kubeconfig))
    settings = replace(load_settings(options.config), own_namespace=options.namespace)
    import uvloop  # noqa: PLC0415 needs the extra; --help does not

    from netqos.cluster.runtime.replica import run_replica  # noqa: PLC0415 needs the extra; --help does not

    logs = Logs(LogSettings(level=options.log_level, format=options.log_format))
    logs.install()
    try:
        # The API server opens one TLS connection for each concurrent review, and asyncio's own loop fills a buffer
        # of 256 KiB for each.
        uvloop.run(run_replica(options, settings))
    finally:
        logs.close()
    return 0


def _report(message: str) -> None:
    sys.stderr.write(f"{NAME}: {message}\n")
