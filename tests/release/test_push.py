"""`./dev release` with a real registry and a small stand-in for the image, whose build needs root."""

from __future__ import annotations

import hashlib
import io
import json
import re
import subprocess
import sys
import tarfile
from urllib.request import Request, urlopen

import pytest
import yaml

from testbed.environment import ROOT
from tests.release.registry import registry
from tools.release import files
from tools.release.archive import VERSION_LABEL, open_image
from tools.release.commands import ReleaseFailed
from tools.release.registry import parse_chart_repository
from tools.version import VERSION

SBOM = b'{"bomFormat": "CycloneDX"}'


def run(*command, cwd=ROOT):
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)


def release(*flags):
    return run(sys.executable, "-m", "tools.release", *flags)


def tar(contents):
    raw = io.BytesIO()
    with tarfile.open(fileobj=raw, mode="w") as archive:
        for name, content in contents.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return raw.getvalue()


def write_image(path, *, labels=None, architecture="riscv64", stored="usr/share/netqos/sbom.cdx.json"):
    """Write an archive as podman names it, for another architecture than that of most machines."""
    layer = tar({stored: SBOM})
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    config = {"architecture": architecture, "os": "linux", "config": {"Labels": labels}, "rootfs": rootfs}
    manifest = [{"Config": "config.json", "RepoTags": ["localhost/mine:1"], "Layers": ["layer.tar"]}]
    documents = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    path.write_bytes(tar({**documents, "layer.tar": layer}))
    return path


def pod_specs(renderer, *chart, architecture="riscv64"):
    values = "--set=monitoring.rules=true,controller.enabled=true"
    done = run(renderer / "helm", "template", "netqos", *chart, values, "--kube-version=1.30.0")
    assert "NetqosAgentDown" in done.stdout, done.stderr
    documents = yaml.load_all(done.stdout[done.stdout.index("---") :], yaml.CSafeLoader)
    specs = [
        document["spec"]["template"]["spec"]
        for document in documents
        if document and "template" in document.get("spec", {})
    ]
    assert {spec["nodeSelector"].get("kubernetes.io/arch") for spec in specs} == {architecture}
    return specs


def readme_install(address):
    """Return the words of the README's install command, for the chart at `address`."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8").replace("\\\n", "")
    command = re.search(r"^ *(helm install [^#\n]+)", readme, re.MULTILINE)[1]
    return re.sub(r"oci://\S+", address, command).split()


@pytest.mark.extended
def test_the_steps_for_docker_install_the_image_that_they_push(renderer, tmp_path):
    """Run all steps but Docker's, whose base image needs the internet. `helm template` stands for the install."""
    page = (ROOT / "docs/chart-values.md").read_text(encoding="utf-8")
    section = re.sub(r" \\\n +", " ", page.partition("## The image")[2].partition("\n#")[0])
    (tmp_path / "daemonset").symlink_to(ROOT / "daemonset")
    with registry(tmp_path) as port:
        script = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
        build, push, *steps, install = script.replace(
            "registry.example.com", f"127.0.0.1:{port}"
        ).splitlines()
        steps = [f"{step} --plain-http" if step.startswith("helm push") else step for step in steps]
        done = run("sh", "-ec", "\n".join([f"PATH={renderer}:$PATH", *steps]), cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        address = f"oci://127.0.0.1:{port}/charts/netqos"
        assert install.split() == [*readme_install(address), "-f", "netqos-values.yaml"]
        values = f"--values={tmp_path}/netqos-values.yaml"
        specs = pod_specs(renderer, address, "--plain-http", values, architecture="amd64")
    (image,) = {spec["containers"][0]["image"] for spec in specs}
    assert f"--platform linux/amd64 -f daemonset/Containerfile -t {image} ." in build
    assert push == f"docker push {image}"


@pytest.mark.extended
@pytest.mark.parametrize("chart", [None, "team/netqos-chart"])
def test_published_chart_names_the_published_image(renderer, tmp_path, chart):
    with registry(tmp_path) as port:
        host = f"127.0.0.1:{port}"
        flags = [
            f"--push={host}/team",
            "--plain-http",
            *([f"--chart-repository={host}/{chart}"] if chart else []),
        ]
        done = release(*flags, f"--image={write_image(tmp_path / 'image.tar')}", f"--output={tmp_path}/dist")
        assert done.returncode == 0, done.stderr
        address = f"oci://{host}/{chart or 'team/charts/netqos'}"
        assert done.stdout.splitlines()[-1].split() == [*readme_install(address), "--plain-http"]
        (image,) = {spec["containers"][0]["image"] for spec in pod_specs(renderer, address, "--plain-http")}
        digest = re.fullmatch(rf"{host}/team/netqos:{VERSION}@(sha256:\w+)", image)[1]
        accept = {"Accept": "application/vnd.docker.distribution.manifest.v2+json"}
        with urlopen(Request(f"http://{host}/v2/team/netqos/manifests/{digest}", headers=accept)) as response:
            config = json.load(response)["config"]["digest"]
        with urlopen(f"http://{host}/v2/team/netqos/blobs/{config}") as response:
            assert json.load(response)["config"]["Labels"] == {VERSION_LABEL: VERSION}


@pytest.mark.extended
def test_without_a_registry_the_chart_names_the_archives_image(renderer, tmp_path):
    dist = tmp_path / "dist"
    done = release(f"--image={write_image(tmp_path / 'image.tar')}", f"--output={dist}")
    assert done.returncode == 0, done.stderr
    assert "building the wheel" in done.stderr
    assert sorted(done.stdout.splitlines()) == sorted(map(str, dist.iterdir()))
    checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=dist)
    assert (checked.returncode, checked.stdout.count(": OK")) == (0, 4)
    (image,) = {
        spec["containers"][0]["image"] for spec in pod_specs(renderer, dist / f"netqos-{VERSION}.tgz")
    }
    with tarfile.open(dist / f"netqos-{VERSION}-image.tar") as archive:
        assert json.load(archive.extractfile("manifest.json"))[0]["RepoTags"] == [
            f"docker.io/library/{image}"
        ]


@pytest.mark.extended
def test_two_architectures_are_published_under_one_digest(renderer, tmp_path):
    images = [f"--image={write_image(tmp_path / name, architecture=name)}" for name in ("amd64", "arm64")]
    with registry(tmp_path) as port:
        host = f"127.0.0.1:{port}"
        done = release(f"--push={host}", "--plain-http", *images, f"--output={tmp_path}/dist")
        assert done.returncode == 0, done.stderr
        spec, *_ = pod_specs(renderer, f"oci://{host}/charts/netqos", "--plain-http", architecture=None)
        address = "docker://" + spec["containers"][0]["image"].replace(f":{VERSION}@", "@")
        for name in ("amd64", "arm64"):
            inspected = run("skopeo", f"--override-arch={name}", "inspect", "--tls-verify=false", address)
            assert json.loads(inspected.stdout)["Architecture"] == name
            assert (tmp_path / f"dist/netqos-{VERSION}-{name}-sbom.cdx.json").read_bytes() == SBOM


def test_two_images_of_one_architecture_are_refused(tmp_path):
    with pytest.raises(ReleaseFailed, match="both for riscv64"):
        files.write_images([write_image(tmp_path / name) for name in "ab"], tmp_path, {})


def test_an_archive_keeps_its_labels_and_sbom_also_when_released_onto_itself(tmp_path):
    first = files.write_image(write_image(tmp_path / "image.tar", labels={"a": "1"}), tmp_path, {"b": "2"})
    again = files.write_image(first.archive, tmp_path, {})
    assert again.sbom.read_bytes() == SBOM
    with open_image(again.archive) as image:
        assert image.labels == {"a": "1", "b": "2", VERSION_LABEL: VERSION}


def test_an_image_without_an_sbom_does_not_keep_that_of_an_earlier_one(tmp_path):
    earlier = files.write_image(write_image(tmp_path / "image.tar"), tmp_path, {})
    assert files.write_image(write_image(tmp_path / "image.tar", stored="other"), tmp_path, {}).sbom is None
    assert not earlier.sbom.exists()


@pytest.mark.parametrize(
    "content",
    [b"", b"text", tar({"index.json": b"{}"}), tar({"manifest.json": b"[]"})],
    ids=["empty", "text", "oci", "no image"],
)
def test_another_file_is_refused(tmp_path, content):
    (tmp_path / "image.tar").write_bytes(content)
    with pytest.raises(ReleaseFailed, match="not a Docker archive"):
        files.write_image(tmp_path / "image.tar", tmp_path, {})


def test_an_image_of_another_version_is_refused(tmp_path):
    source = write_image(tmp_path / "image.tar", labels={VERSION_LABEL: "0.0.9"})
    with pytest.raises(ReleaseFailed, match=r"is version 0\.0\.9"):
        files.write_image(source, tmp_path, {})
    assert list(tmp_path.iterdir()) == [source]


@pytest.mark.parametrize(
    ("given", "repository"),
    [
        ("oci://example.com/team/netqos-chart", "example.com/team/netqos-chart"),
        ("example.com/charts", "example.com/charts/netqos"),
        ("netqos.example.com", "netqos.example.com/netqos"),
    ],
)
def test_the_chart_repository_ends_in_the_charts_name(given, repository):
    assert parse_chart_repository(given) == repository


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--push=team"], "is not HOST[:PORT][/PATH]"),
        (["--chart-repository=registry.invalid/charts"], "needs --push"),
        (
            ["--push=registry.invalid/team", "--chart-repository=registry.invalid/team"],
            "would overwrite the image",
        ),
    ],
)
def test_wrong_addresses_are_refused_before_anything_is_built(flags, message, tmp_path):
    done = release(*flags, f"--image={tmp_path}/missing.tar", f"--output={tmp_path}/dist")
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--image=missing.tar", "missing.tar is not a file"),
        (f"--output={__file__}", "test_push.py is not a folder"),
    ],
    ids=["image", "output"],
)
def test_wrong_paths_exit_with_1_before_anything_is_built(flag, message, tmp_path):
    done = release(f"--image={__file__}", f"--output={tmp_path}/dist", flag)
    assert (done.returncode, message in done.stderr) == (1, True), done.stderr
    assert list(tmp_path.iterdir()) == []
