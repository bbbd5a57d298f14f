"""The arguments of kubectl netqos, and what it reads from a kubeconfig."""

import pytest

from netqos import __version__
from netqos.cli.kubectl.access.kubeconfig import Context, context_of
from netqos.cli.kubectl.commands.check.receiver import address
from netqos.cli.kubectl.main import _parse, main


@pytest.mark.parametrize(
    "words",
    [
        *(
            "limit a",
            "limit a --level=l9",
            "explain ../a",
            "explain a -A",
            "top -o x",
            "top nodes",
            "top pods a b",
        ),
        *("limit default/web -n kube-system --egress=1M", "limit deploy/web -n shop --egress=1M"),
        *("explain default/web -n shop", "status a -l rack=a", "status --timeout=1m", "status pod/a"),
        *("check --node a --all-nodes", "check --receiver=:1", "check --receiver=a:0", "check -A"),
        "bundle a --all-nodes",
    ],
)
def test_bad_arguments_are_usage_errors(words):
    with pytest.raises(SystemExit, match="2"):
        _parse(words.split())


@pytest.mark.parametrize(
    ("words", "key", "value"),
    [
        ("top pods", "command", "top"),
        ("quotas", "command", "quota"),
        ("quota networkquota/a", "names", ["a"]),
        ("status node/a1", "nodes", ["a1"]),
        ("--request-timeout=0 status", "request_timeout", float("inf")),
        ("--no-headers --token=t status", "token", ["t"]),
        ("--insecure-skip-tls-verify status", "insecure-skip-tls-verify", ["true"]),
        ("limit shop/web -n shop --delete", "pod", "shop/web"),
    ],
)
def test_kubectls_spellings_are_accepted(words, key, value):
    assert getattr(_parse(words.split())[1], key) == value


def test_the_clients_version_needs_no_cluster(capsys):
    assert (main(["version", "--client"]), capsys.readouterr().out) == (0, f"client: {__version__}\n")


def test_a_receivers_address():
    addresses = [address(text) for text in ("a.example", "192.0.2.1:80", "2001:db8::1", "[2001:db8::1]:80")]
    assert addresses == [("a.example", 9471), ("192.0.2.1", 80), ("2001:db8::1", 9471), ("2001:db8::1", 80)]


def test_a_servers_path_moves_into_the_request():
    kubeconfig = {
        "current-context": "plain",
        "contexts": [{"name": "rancher", "context": {"cluster": "c", "user": "u", "namespace": "shop"}}],
        "clusters": [
            {"name": "c", "cluster": {"server": "https://a.example/k8s/c-1/", "tls-server-name": "b"}}
        ],
        "users": [{"name": "u", "user": {"exec": {}}}],
    }
    assert context_of(kubeconfig, ()) == Context()
    assert context_of(kubeconfig, ["--context=rancher"]) == Context(
        namespace="shop",
        has_credential_plugin=True,
        path_prefix="/k8s/c-1",
        raw_flags=("--server=https://a.example", "--tls-server-name=b"),
    )
