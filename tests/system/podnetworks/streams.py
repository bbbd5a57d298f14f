"""UDP in both directions between pods and their peers. The pod opens each flow, so it also works behind SNAT."""

import contextlib
import select
import socket
import threading
from collections import Counter

from netqos.rig.meter import udp_framing
from testbed.rates import about, assert_rates
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import LIMIT_BPS

HOST = "host"
"""In place of a pod's name."""

_PAYLOAD = bytes(1000)
_TICK_S = 0.01
_PER_TICK = 4


class Streams(contextlib.ExitStack):
    """Offers about three times `LIMIT_BPS` on each flow, from one thread so that the emulator keeps up.

    `peers` has each pod's peer. The frames that arrive are counted as a limit counts them, by names such as
    `web egress`.
    """

    def __init__(self, rig, peers):
        super().__init__()
        self._receivers, self._received = {}, Counter()
        self._counting = threading.Lock()
        for name, peer in peers.items():
            near, far = self._connect(rig.node if name == HOST else rig.pod(name), peer)
            frame = udp_framing(len(_PAYLOAD), family=peer.family).frame
            self._receivers[f"{name} egress"] = far, frame + peer.tunnel_bytes
            self._receivers[f"{name} ingress"] = near, frame
        stop = threading.Event()
        thread = threading.Thread(target=self._run, args=[stop])
        thread.start()
        self.callback(thread.join)
        self.callback(stop.set)

    def counters(self):
        """Also count what waits in the sockets. If the thread was late, it would else count in the next window."""
        with self._counting:
            for name, (end, frame_bytes) in self._receivers.items():
                with contextlib.suppress(OSError):  # nothing more has arrived
                    while end.recv(1):
                        self._received[name] += frame_bytes
            return {name: self._received[name] for name in self._receivers}

    def assert_each(self, bounds, *, within_s=15):
        expected = dict.fromkeys(self._receivers, bounds)
        assert_rates(self.counters, expected, within_s=within_s, windows=1, window_s=1)

    def assert_limited(self):
        self.assert_each(about(LIMIT_BPS))

    def _connect(self, pod, peer):
        near, far = (self._open(namespace, peer.family) for namespace in (pod, peer.namespace))
        far.bind((peer.address, 0))
        near.connect((peer.service or peer.address, far.getsockname()[1]))
        wait_until(lambda: near.send(b"hello") and select.select([far], [], [], 0.1)[0])
        far.connect(far.recvfrom(1)[1])
        return near, far

    def _open(self, namespace, family):
        with namespace.entered():
            kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
            return self.enter_context(socket.socket(socket.AF_INET if family == 4 else socket.AF_INET6, kind))

    def _run(self, stop):
        while not stop.wait(_TICK_S):
            for end, _frame_bytes in self._receivers.values():
                with contextlib.suppress(OSError):  # a queue is full
                    for _ in range(_PER_TICK):
                        end.send(_PAYLOAD)
            self.counters()
