"""Certificates rotate without a failed request; `--tls-dir` and `--client-ca` are followed without a restart."""

from __future__ import annotations

import base64
import contextlib
import http.client
import ssl
import time

import pytest
from cryptography import x509

from netqos.cluster.manifests.installation import Installation
from netqos.cluster.manifests.rbac import controller_rbac
from netqos.cluster.manifests.webhooks import webhooks
from netqos.cluster.tls.certificates import create_material, decode_material, host_names, renew_leaf
from testbed.apiserver.client import ApiError
from testbed.cluster.controllers import WEBHOOKS, Replica
from testbed.cluster.observing import metric, project_namespace, reviews
from testbed.cluster.plane import NAMESPACE
from testbed.waiting import wait_until

SECRET = f"/api/v1/namespaces/{NAMESPACE}/secrets/netqos-controller-tls"
NAMES = host_names(NAMESPACE, "https://127.0.0.1")
DAY_S = 86400


def bundles(plane):
    hooks = [hook for path in WEBHOOKS for hook in plane.api.get(path)["webhooks"]]
    return {base64.b64decode(hook["clientConfig"].get("caBundle", "")) for hook in hooks}


def stored(plane):
    data = (plane.find(SECRET) or {}).get("data", {})
    return decode_material({key: base64.b64decode(value) for key, value in data.items()})


def served(replica, bundle, client_pair=None):
    """Send a request on a new connection that trusts only `bundle`, and return the server's certificate."""
    context = ssl.create_default_context(cadata=bundle.decode())
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if client_pair:
        context.load_cert_chain(*client_pair)
    connection = http.client.HTTPSConnection("127.0.0.1", replica.port, context=context, timeout=30)
    with contextlib.closing(connection):
        connection.request("POST", "/validate", b"{}")
        certificate = x509.load_der_x509_certificate(connection.sock.getpeercert(binary_form=True))
        assert connection.getresponse().status == 400
    return certificate


def test_no_request_fails_while_the_leaf_and_the_ca_rotate(own_controllers, objects, plane):
    replicas = own_controllers.start("--lease-duration=4s").replicas
    namespace, first = project_namespace(objects, own_controllers), stored(plane)

    def connect_anew():
        # The API server reuses its connections, which would hide a certificate that it does not trust.
        return {served(replica, bundle) for bundle in bundles(plane) for replica in replicas}

    def await_new_leaf(previous, *, is_from_new_ca=False):
        def is_done():
            now = stored(plane)
            is_new = now and now.leaf != previous.leaf and (now.issuer != previous.issuer) == is_from_new_ca
            return is_new and connect_anew() == {now.leaf}

        wait_until(is_done)
        return stored(plane)

    def rotate(what):
        plane.api.patch(SECRET, {"metadata": {"annotations": {"netqos.koordinator.sh/rotate": what}}})

    with reviews(plane.api, namespace, between=connect_anew) as outcomes:
        aged = renew_leaf(first, NAMES, time.time() - 61 * DAY_S)
        plane.api.patch(
            SECRET, {"data": {key: base64.b64encode(pem).decode() for key, pem in aged.encode().items()}}
        )
        current = await_new_leaf(aged)
        rotate("leaf")
        current = await_new_leaf(current)
        plane.api.delete(SECRET)
        current = await_new_leaf(current, is_from_new_ca=True)
        rotate("ca")
        current = await_new_leaf(current, is_from_new_ca=True)
        wait_until(
            lambda: (
                [x509.load_pem_x509_certificates(bundle) for bundle in bundles(plane)] == [[current.issuer]]
            ),
        )
        count = outcomes["ok"]
        wait_until(lambda: outcomes["ok"] > count + 5)
    assert set(outcomes) == {"ok"}
    expiry = metric(replicas[1], "certificate_expiry_timestamp_seconds", certificate="leaf")
    assert expiry == current.leaf.not_valid_after_utc.timestamp()


def write(folder, material):
    folder.mkdir(exist_ok=True)
    for name, pem in material.encode().items():
        (folder / name).write_bytes(pem)


def test_tls_dir_and_client_ca(own_controllers, plane, tmp_path):
    first, second, client, untrusted = (create_material(NAMES, time.time()) for _ in range(4))
    for name, material in (("own", first), ("client", client), ("untrusted", untrusted)):
        write(tmp_path / name, material)
    # A CA's certificate has no extended key usage, so it can authenticate a client.
    known, unknown = (
        (tmp_path / name / "ca.crt", tmp_path / name / "ca.key") for name in ("client", "untrusted")
    )
    trusted = tmp_path / "trusted.crt"
    trusted.write_bytes(known[0].read_bytes())
    replica = Replica(plane, [f"--tls-dir={tmp_path / 'own'}", f"--client-ca={trusted}"], None)
    own_controllers.replicas.append(replica)
    plane.apply(webhooks(Installation(webhook_url=replica.url)))
    own_controllers.revive()
    old_ca, new_ca = first.encode()["ca.crt"], second.encode()["ca.crt"]
    assert bundles(plane) == {old_ca}
    assert served(replica, old_ca, known) == first.leaf
    for pair in (None, unknown):
        with pytest.raises((ssl.SSLError, ConnectionError)):
            served(replica, old_ca, pair)

    (tmp_path / "own" / "tls.key").write_bytes(second.encode()["tls.key"])
    wait_until(lambda: "certificate-rejected" in replica.log())
    assert served(replica, old_ca, known) == first.leaf

    write(tmp_path / "own", second)
    trusted.write_bytes(unknown[0].read_bytes())
    wait_until(lambda: bundles(plane) == {old_ca + new_ca} and "client-ca-loaded" in replica.log())
    assert served(replica, new_ca, unknown) == second.leaf
    with pytest.raises((ssl.SSLError, ConnectionError)):
        served(replica, new_ca, known)


def test_a_foreign_secret_is_reported_and_never_written(own_controllers, plane):
    with contextlib.suppress(ApiError):
        plane.api.delete(SECRET)
    entries = create_material(NAMES, time.time()).encode()
    data = {key: base64.b64encode(entries[key]).decode() for key in ("ca.crt", "tls.crt", "tls.key")}
    collection, _, name = SECRET.rpartition("/")
    metadata = {"name": name, "labels": {"app.kubernetes.io/name": "netqos-controller"}}
    replica = Replica(plane, [], None)
    own_controllers.replicas.append(replica)
    plane.apply([*controller_rbac(Installation()), *webhooks(Installation(webhook_url=replica.url))])
    foreign = plane.api.create(collection, {"metadata": metadata, "type": "kubernetes.io/tls", "data": data})
    try:
        replica.start()
        wait_until(lambda: "--tls-dir" in replica.get("/readyz")[1])
        assert plane.api.get(SECRET) == foreign
    finally:
        plane.api.delete(SECRET)
    replica.wait_ready()
