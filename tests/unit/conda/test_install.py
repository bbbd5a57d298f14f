"""Installing locked packages, from a small channel that the test serves on loopback."""

import hashlib
import io
import json
import os
import re
import subprocess
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from testbed.conda.lock_file import ENVIRONMENTS, LOCK, Package, read_lock, write_lock
from testbed.conda.programs import PROGRAMS, client_folder, installed, program
from testbed.environment import Unavailable, cache_folder

FILE = "linux-64/hello-1.0-0.tar.bz2"


def archive(greeting):
    files = {
        "info/index.json": json.dumps({"name": "hello", "version": "1.0", "build": "0", "build_number": 0}),
        "info/files": "bin/hello\n",
        "bin/hello": f"#!/bin/sh\necho {greeting}\n",
    }
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:bz2") as tar:
        for name, text in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(text), 0o755
            tar.addfile(member, io.BytesIO(text.encode()))
    return buffer.getvalue()


def pinned(greeting):
    return [Package(FILE, hashlib.sha256(archive(greeting)).hexdigest())]


def greeting_of(prefix):
    return subprocess.check_output([prefix / "bin/hello"], text=True).strip()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requested.append(self.path)
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.server.content)))
        self.end_headers()
        self.wfile.write(self.server.content)

    def log_message(self, *_):
        pass


@pytest.fixture
def channel(tmp_path):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.content, server.requested = archive("hello"), []
        server.env = {
            **os.environ,
            "NETQOS_CACHE": str(tmp_path),
            "CONDA_CHANNEL_ALIAS": f"http://127.0.0.1:{server.server_port}",
            "NO_PROXY": "127.0.0.1",
        }
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()


def test_concurrent_callers_share_one_download(channel):
    with ThreadPoolExecutor(4) as pool:
        greetings = pool.map(lambda _: greeting_of(installed("test", pinned("hello"), channel.env)), range(4))
        assert list(greetings) == ["hello"] * 4
    assert channel.requested == [f"/conda-forge/{FILE}"]


def test_a_wrong_hash_is_refused_and_the_next_attempt_starts_afresh(channel, tmp_path):
    channel.content = archive("altered")
    with pytest.raises(Unavailable, match=r"hello-1\.0-0") as refusal:
        installed("test", pinned("hello"), channel.env)
    assert "\n" not in str(refusal.value)
    assert list(tmp_path.rglob("hello")) == []
    channel.content = archive("hello")
    assert greeting_of(installed("test", pinned("hello"), channel.env)) == "hello"


def test_a_changed_lock_gets_its_own_prefix(channel):
    old = installed("test", pinned("hello"), channel.env)
    channel.content = archive("newer")
    new = installed("test", pinned("newer"), channel.env)
    assert (greeting_of(old), greeting_of(new)) == ("hello", "newer")


def test_a_program_in_the_override_folder_takes_precedence(tmp_path):
    (tmp_path / "helm3").touch()
    assert program("helm3", {"NETQOS_PROGRAMS": str(tmp_path)}) == tmp_path / "helm3"
    with pytest.raises(Unavailable, match="NETQOS_PROGRAMS"):
        program("helm3", {"NETQOS_PROGRAMS": str(tmp_path / "missing")})


def test_an_overridden_kubectl_needs_helm_beside_it(tmp_path):
    env = {"NETQOS_PROGRAMS": str(tmp_path)}
    (tmp_path / "kubectl").touch()
    with pytest.raises(Unavailable, match="helm"):
        client_folder(env)
    (tmp_path / "helm").touch()
    assert client_folder(env) == tmp_path


def test_the_lock_pins_every_environment_by_hash_and_names_no_host(tmp_path):
    locked = read_lock()
    assert set(locked) == set(ENVIRONMENTS) == {environment for environment, _ in PROGRAMS.values()}
    for name, packages in locked.items():
        for package in packages:
            assert re.fullmatch(r"(linux-64|noarch)/[^/]+", package.file)
            assert re.fullmatch(r"[0-9a-f]{64}", package.sha256)
        for spec in ENVIRONMENTS[name]:
            pattern = "*/" + "-".join([*spec.split(), "*"][:2])
            assert any(Path(package.file).match(pattern) for package in packages), (
                f"{spec}: run ./dev lock-programs"
            )
    write_lock(locked, tmp_path / "lock")
    assert (tmp_path / "lock").read_bytes() == LOCK.read_bytes()


@pytest.mark.parametrize(
    ("env", "expected"),
    [
        ({"NETQOS_CACHE": "/a", "XDG_CACHE_HOME": "/b"}, Path("/a")),
        ({"XDG_CACHE_HOME": "/b"}, Path("/b/netqos")),
        ({}, Path.home() / ".cache" / "netqos"),
    ],
)
def test_the_cache_is_outside_the_checkout(env, expected):
    assert cache_folder(env) == expected
