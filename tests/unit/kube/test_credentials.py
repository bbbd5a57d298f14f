"""In-cluster credentials: the server's address, token rotation, and incomplete service accounts."""

from __future__ import annotations

import pytest
import urllib3

from netqos.kube import credentials
from netqos.kube.client import Connection


@pytest.fixture
def folder(tmp_path, monkeypatch):
    (tmp_path / "token").write_text("secret\n", encoding="ascii")
    (tmp_path / "ca.crt").write_text("a certificate", encoding="ascii")
    monkeypatch.setattr(credentials, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "6443")
    return tmp_path


@pytest.mark.parametrize(
    ("host", "url"), [("10.0.0.1", "https://10.0.0.1:6443"), ("fd00::1", "https://[fd00::1]:6443")]
)
def test_server_address_comes_from_the_environment(folder, monkeypatch, host, url):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", host)
    loaded = credentials.load_in_cluster()
    assert (loaded.url, loaded.ca_file) == (url, str(folder / "ca.crt"))


@pytest.mark.parametrize("variable", ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"])
def test_empty_address_variable_is_reported(folder, monkeypatch, variable):
    monkeypatch.setenv(variable, "")
    assert Connection().check_credentials().startswith(f"no usable credentials in {folder}: ")


@pytest.mark.usefixtures("folder")
def test_proxy_variables_are_ignored(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy.invalid:3128")
    monkeypatch.setenv("https_proxy", "http://proxy.invalid:3128")
    monkeypatch.delenv("NO_PROXY", raising=False)
    monkeypatch.delenv("no_proxy", raising=False)
    assert type(credentials.load_in_cluster().pool) is urllib3.PoolManager


def test_reload_picks_up_a_rotated_token(folder):
    connection = Connection()
    assert connection.bearer() == {"authorization": "bearer secret"}
    (folder / "token").write_text("fresh", encoding="ascii")
    connection.reload(connection.generation)
    assert connection.bearer() == {"authorization": "bearer fresh"}


@pytest.mark.parametrize(("name", "word"), [("token", "token"), ("ca.crt", "cert")])
def test_empty_or_missing_file_is_reported(folder, name, word):
    assert Connection().check_credentials() == ""
    (folder / name).write_text("", encoding="ascii")
    empty = Connection().check_credentials()
    (folder / name).unlink()
    for message in (empty, Connection().check_credentials()):
        prefix, _, cause = message.partition(": ")
        assert prefix == f"no usable credentials in {folder}"
        assert word in cause.lower()
