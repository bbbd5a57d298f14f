"""An HTB tree whose leaves get their own rates, second by second. Rates are bits per second."""

from netqos.model.desired import Band
from netqos.model.levels import PerLevel
from netqos_tc.htb import light_leaves, own_rates, params
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.htb.leaves import TreeParameters
from netqos_tc.htb.light_leaves import History, LeafTraffic
from netqos_tc.htb.tree import build_tree
from netqos_tc.model import handles

M = 10**6
FIRST = handles.FIRST_POD


class Link:
    """A tree whose pods are numbered from 0."""

    def __init__(self, members, total_bps=200 * M):
        bands = PerLevel(40, 30, 30).map(
            lambda percent: Band(guarantee_bps=total_bps * percent // 100, ceiling_bps=total_bps)
        )
        parameters = TreeParameters(ifindex=7, mtu=1500, total_bps=total_bps, bands=bands)
        self.tree = Hierarchy(build_tree(parameters, dict(enumerate(members, FIRST)), {}))
        self.granted, self._history, self._now_s = {}, History(), 0

    def second(self, rates_bps, *, has_waited=True, waits_from_bps=6 * M):
        """Return the own rates after a second of this traffic."""
        self._now_s += 1
        traffic = {
            leaf: LeafTraffic(bps / 8, has_waited and bps > waits_from_bps, self.own_rate(leaf))
            for leaf, bps in enumerate(rates_bps, FIRST)
            if bps
        }
        self._history = light_leaves.step(self._history, self.tree, traffic, now_s=self._now_s, interval_s=1)
        return self.grant()

    def grant(self):
        """Return the own rates for the latest traffic, as a change of the weights does between two seconds."""
        self.granted = own_rates.grant(self.tree, self._history, self.granted)
        return {leaf - FIRST: 8 * spec.rate for leaf, spec in self.granted.items()}

    def own_rate(self, leaf):
        return self.granted[leaf].rate - self.tree.classes[leaf].rate if leaf in self.granted else 0

    def burst_bytes(self, pod):
        spec = self.granted[FIRST + pod]
        return params.burst_bytes(spec.buffer, spec.rate)
