"""The expander's server inside the test's process, where its certificate, mode and API server can be changed."""

from __future__ import annotations

import asyncio
import contextlib

import grpc
import pytest

from netqos.cluster.expander import server
from netqos.cluster.model.kinds import parse_domain
from netqos.cluster.state.context import KeyPair, create_context
from netqos.cluster.state.options import Address, Options
from netqos.settings.values import Settings
from testbed.apiserver.launch import Ports
from testbed.cluster.autoscaler import best_options, encode_request, field
from testbed.faults.certificates import make_certificate

NODE = field(1, field(11, field(1, b"rack") + field(2, b"a")))
REQUEST = encode_request([("a", 1, []), ("free", 1, [])], {"a": NODE, "free": b""})
CONGESTED = {
    "metadata": {"name": "a"},
    "spec": {"nodeSelector": {"matchLabels": {"rack": "a"}}},
    "status": {"conditions": [{"type": "Congested", "status": "True"}]},
}


def key_pair(folder):
    folder.mkdir()
    made = make_certificate(folder)
    return KeyPair(certificate_pem=made.certificate.read_bytes(), key_pem=made.key.read_bytes())


@contextlib.asynccontextmanager
async def serving(folder, mode="enforce"):
    """Serve with a kubeconfig that does not exist, so that every API request fails."""
    ports = Ports()
    options = Options(kubeconfig=folder / "none", expander_listen=Address("127.0.0.1", ports.api), mode=mode)
    context = create_context(options, Settings())
    context.key_pair = key_pair(folder / "first")
    context.view.domains.put("a", parse_domain(CONGESTED))
    for store in context.view.stores().values():
        store.is_synced = True
    try:
        async with context.home, server.listening(context, options.expander_listen):
            yield context
    finally:
        ports.release()


async def ask(context, request=REQUEST, **options):
    port, ca_pem = context.options.expander_listen.port, context.key_pair.certificate_pem
    return await asyncio.to_thread(best_options, port, ca_pem, request, **options)


@pytest.mark.parametrize(("mode", "kept"), [("enforce", []), ("warn", ["a"])])
async def test_a_congested_domain_is_dropped_even_without_the_api_server(tmp_path, mode, kept):
    async with serving(tmp_path, mode) as context:
        assert await ask(context, encode_request([("a", 1, [])], {"a": NODE})) == kept


async def test_a_renewed_certificate_is_served_without_restart(tmp_path):
    async with serving(tmp_path) as context:
        assert await ask(context) == ["free"]
        context.key_pair = key_pair(tmp_path / "second")
        assert await ask(context, wait=False) == ["free"]


async def test_no_answer_is_given_from_an_incomplete_view(tmp_path):
    async with serving(tmp_path) as context:
        context.view.pods.is_synced = False
        with pytest.raises(grpc.RpcError, match="still reading"):
            await ask(context)
