"""Read the rate of a pod's HTB class."""

import re

from tests.system.edgenode import M


def egress_class(daemon, name):
    counters = daemon.client.get(f"/v1/explain/workload:{name}")["pod"]["counters"]
    return next(match[0] for leaf in counters if (match := re.search(r"4e51:\w+", leaf["where"])))


def own_rate_bps(rig, classid):
    shown = rig.node.run(["tc", "class", "show", "dev", rig.uplink, "classid", classid]).stdout
    value, prefix = re.search(r"rate (\d+)([KM]?)bit", shown).groups()
    return int(value) * {"": 1, "K": 1000, "M": M}[prefix]
