"""The jobs whose bytes the host receives: an image pull, and a pod's reads from a store that the host has mounted."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.programs import images, servers
from bench.programs.commands import command
from bench.programs.data import Data, require_same_files
from bench.programs.transfers import Places, Transfer

_OWN_MOUNTS = ("unshare", "--mount", "--propagation=private")
"""A prefix for programs that mount something. Their mounts end with them, even if they are killed."""

_CONTAINERD = """
version = 2
root = "{folder}/root"
state = "{folder}/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
[grpc]
  address = "{folder}/socket"
"""


@contextmanager
def pull(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    """Let a new containerd on the node pull an image.

    Only the download is timed, because the link is idle while containerd unpacks the layers. The check unpacks them.
    """
    config = target / "containerd.toml"
    config.write_text(_CONTAINERD.format(folder=target), encoding="utf-8")
    containerd = [*_OWN_MOUNTS, *command("containerd", f"--config={config}")]
    ctr = command("ctr", f"--address={target}/socket")

    def is_ready() -> bool:
        return (target / "socket").exists() and not places.node.run([*ctr, "version"], check=False).returncode

    def check(image: str, _output: str) -> None:
        places.node.run([*ctr, "images", "pull", "--plain-http", image], timeout_s=120)
        unpacked = target / "unpacked"
        unpacked.mkdir()
        for path in target.glob("root/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/*"):
            (unpacked / path.name).symlink_to(path)
        require_same_files(data.layers, unpacked)

    with (
        servers.registry(places.server, data.registry) as registry,
        servers.running(places.node, containerd, is_ready),
    ):
        image = f"{registry}/{images.IMAGE}"
        download = [*ctr, "content", "fetch", "--plain-http", image]
        yield Transfer(download, partial(check, image), is_on_host=True)


@contextmanager
def mounted_store(places: Places, data: Data, target: Path) -> Iterator[Transfer]:
    """Mount a WebDAV server on the node with FUSE, and let the job's pod copy its files."""
    mount_point = target / "mount"
    mount_point.mkdir()
    copy = target / "copy"
    with servers.webdav(places.server, data.objects) as url:
        options = ["--config=", f"--cache-dir={target}/cache", "--read-only", f"--webdav-url={url}"]
        rclone = [*_OWN_MOUNTS, *command("rclone", *options, "mount", ":webdav:", mount_point)]

        def views() -> list[Path]:
            """Return the mount as seen from outside rclone's mount namespace, once it exists."""
            paths = (Path(f"/proc/{pid}/root{mount_point}") for pid in places.node.pids())
            return [path for path in paths if (path / "0").exists()]

        with servers.running(places.node, rclone, lambda: bool(views())):
            reading = ["cp", "--recursive", str(views()[0]), str(copy)]
            yield Transfer(reading, lambda _: require_same_files(data.objects, copy))
