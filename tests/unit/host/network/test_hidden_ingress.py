"""Before Linux 6.7, hidden ingress is inferred from what the pods send."""

import pytest

from netqos.host.network.hidden_ingress import HiddenIngress
from netqos.linux import bpf
from netqos.linux.network.links import Link


def host_end(*, sent, frame_bytes, received):
    return (sent * frame_bytes, sent), (received * 1514, received)


VISIBLE_DOWNLOAD = host_end(sent=5000, frame_bytes=66, received=10_000)
HIDDEN_DOWNLOAD = host_end(sent=1000, frame_bytes=66, received=3)
UPLOAD = host_end(sent=1000, frame_bytes=1514, received=3)


@pytest.mark.parametrize(
    ("host_ends", "is_hidden"),
    [
        ([VISIBLE_DOWNLOAD], False),
        ([VISIBLE_DOWNLOAD, HIDDEN_DOWNLOAD], True),
        ([VISIBLE_DOWNLOAD, UPLOAD], False),
        ([UPLOAD], True),
        ([host_end(sent=20, frame_bytes=66, received=0)], False),
    ],
)
async def test_one_pod_that_answers_unseen_packets_is_enough(monkeypatch, host_ends, is_hidden):
    monkeypatch.setattr(bpf, "kernel_version", lambda: (6, 1))
    traffic = dict(enumerate(host_ends, start=1))
    devices = [Link(index=index, name=f"cali{index}", mtu=1500) for index in traffic]
    assert await HiddenIngress(reader=None).exists(devices, traffic) is is_hidden
