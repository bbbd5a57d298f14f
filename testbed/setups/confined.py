"""netqosd with only the chart's capabilities, and optionally as on a kernel without tcx."""

import sys

from netqos.rig.daemon import Daemon

RIGHTS = {"tc": "+net_admin,+dac_override,+bpf", "ebpf": "+net_admin,+dac_override,+bpf,+perfmon"}
_WITHOUT_TCX = (
    "import runpy; from netqos.linux.ebpf import tcx; tcx.is_supported = lambda: False; "
    "runpy.run_module('netqos.cli.daemon', run_name='__main__')"
)


class ConfinedDaemon(Daemon):
    """Has the capabilities in `rights`. With `hook` set to clsact, it does not use tcx."""

    rights = ""
    hook = "tcx"

    @property
    def command(self) -> list[str]:
        start = ["-c", _WITHOUT_TCX] if self.hook == "clsact" else ["-m", "netqos.cli.daemon"]
        confined = ["setpriv", f"--bounding-set=-all,{self.rights}"]
        return [*confined, sys.executable, *start, "--config", str(self.paths.config)]
