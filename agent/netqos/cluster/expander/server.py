"""Serve the autoscaler's expander protocol over TLS, on every replica."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

import grpc

from netqos.cluster.expander.decision import decide
from netqos.cluster.expander.wire import METHOD, SERVICE, decode_request, encode_response
from netqos.cluster.state.context import Context, KeyPair
from netqos.cluster.state.options import Address
from netqos.errors import Rejected

MAX_REQUEST_BYTES = 128 << 20
"""A request repeats each pending pod for every option. gRPC's default limit is 4 MiB."""

_OPTIONS = (("grpc.max_receive_message_length", MAX_REQUEST_BYTES), ("grpc.so_reuseport", 0))
_MAX_CALLS = 2
"""The autoscaler makes one call at a time. The limit bounds the memory that other clients can take."""


@contextlib.asynccontextmanager
async def listening(context: Context, address: Address) -> AsyncIterator[None]:
    """Serve while the block runs. The certificate must be loaded. Raise `OSError` if the address cannot be bound."""
    handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(
        _Expander(context).best_options
    )
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler(SERVICE, {METHOD: handler})],
        options=_OPTIONS,
        maximum_concurrent_rpcs=_MAX_CALLS,
    )
    try:
        try:
            server.add_secure_port(
                str(address) if address.host else f"[::]:{address.port}", _credentials(context)
            )
        except RuntimeError:
            raise OSError("gRPC cannot bind the address") from None
        await server.start()
        yield
    finally:
        await server.stop(grace=1)


def _credentials(context: Context) -> grpc.ServerCredentials:
    """Build credentials that follow the certificate's rotation. gRPC calls `fetch` before each handshake."""
    served: KeyPair | None = None

    def fetch() -> grpc.ServerCertificateConfiguration | None:
        nonlocal served
        pair = context.key_pair
        if pair is None or pair is served:
            return None
        served = pair
        return grpc.ssl_server_certificate_configuration([(pair.key_pem, pair.certificate_pem)])

    initial = fetch()
    assert initial is not None
    return grpc.dynamic_ssl_server_credentials(initial, fetch)  # type: ignore[arg-type]  # None keeps the pair


class _Expander:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._turn = asyncio.Lock()

    async def best_options(self, body: bytes, call: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        context = self._context
        view = self._context.view
        start_s = time.monotonic()
        result = "error"
        try:
            if not all(store.is_synced for store in (view.nodes, view.pods, view.domains)):
                await call.abort(
                    grpc.StatusCode.UNAVAILABLE, "netqos-controller is still reading the cluster"
                )
            async with self._turn:
                # A large request takes long enough to delay the webhooks, which share this event loop.
                options = await asyncio.to_thread(decode_request, body, context.settings)
                chosen = await decide(context, options)
            result = "refused" if options and not chosen else "allowed"
            return encode_response(chosen)
        except Rejected as problem:
            await call.abort(grpc.StatusCode.INVALID_ARGUMENT, problem.message)
        finally:
            context.metrics.decisions.labels("expander", result).inc()
            context.metrics.review_seconds.labels("expander").observe(time.monotonic() - start_s)
