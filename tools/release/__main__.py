"""`./dev release`: build the wheel, the image archive and the packaged chart, and optionally publish the last two."""

from __future__ import annotations

import argparse
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

from tests.conda.programs import program
from tests.environment import ROOT, Unavailable

CHART = ROOT / "daemonset" / "chart"
VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text(encoding="utf-8"))["version"]

_REGISTRY = re.compile(r"([A-Za-z0-9][A-Za-z0-9.-]*)(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*")


def registry(text: str) -> str:
    """Parse `HOST[:PORT][/PATH]`. A bare word is rejected, because container runtimes read it as a Docker Hub user."""
    name = text.removeprefix("oci://").rstrip("/")
    found = _REGISTRY.fullmatch(name)
    if found is None or not ("." in found[1] or found[2] or found[1] == "localhost"):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not HOST[:PORT][/PATH], such as registry.example.com/team"
        )
    return name


def main() -> None:
    parser = argparse.ArgumentParser(prog="./dev release", description=__doc__)
    parser.add_argument("--push", type=registry, metavar="REGISTRY", help="publish to HOST[:PORT][/PATH]")
    parser.add_argument("--plain-http", action="store_true", help="the registry has no TLS")
    parser.add_argument(
        "--image", type=Path, metavar="FILE", help="use this Docker archive instead of building"
    )
    parser.add_argument("--output", type=Path, default=ROOT / "dist", metavar="FOLDER", help="default: dist")
    options = parser.parse_args()
    helm, output = program("helm4"), options.output.absolute()
    output.mkdir(parents=True, exist_ok=True)
    if not options.image:
        print("dev release: building the image; the first build takes a few minutes", file=sys.stderr)
    source = options.image or run(ROOT / "dev", "image").strip()
    archive = shutil.copyfile(source, output / f"netqos-{VERSION}-image.tar")
    run(sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={output}")
    with tempfile.TemporaryDirectory() as scratch:
        chart = shutil.copytree(CHART, Path(scratch, "netqos"))
        if options.push:
            repository, digest = f"{options.push}/netqos", Path(scratch, "digest")
            flags = [f"--digestfile={digest}", f"--dest-tls-verify={not options.plain_http}"]
            run(
                "skopeo",
                "copy",
                "--quiet",
                *flags,
                f"docker-archive:{archive}",
                f"docker://{repository}:{VERSION}",
            )
            # With the digest, nodes that cached an earlier push of this version pull the new one.
            set_image(chart / "values.yaml", repository, f"{VERSION}@{digest.read_text().strip()}")
        run(helm, "package", chart, f"--destination={output}")
    package = output / f"netqos-{VERSION}.tgz"
    print(*output.glob(f"netqos-{VERSION}-*.whl"), archive, package, sep="\n")
    if options.push:
        plain, charts = ["--plain-http"] if options.plain_http else [], f"oci://{options.push}/charts"
        run(helm, "push", package, charts, *plain)
        print(f"helm install netqos {charts}/netqos --namespace netqos-system --create-namespace", *plain)


def set_image(values: Path, repository: str, tag: str) -> None:
    """Replace the default image, keeping the file's comments."""
    text = values.read_text(encoding="utf-8")
    for key, value in (("repository", repository), ("tag", tag)):
        text = re.sub(rf"^  {key}: .*$", f'  {key}: "{value}"', text, count=1, flags=re.MULTILINE)
    assert yaml.safe_load(text)["image"].items() >= {"repository": repository, "tag": tag}.items()
    values.write_text(text, encoding="utf-8")


def run(*command: object) -> str:
    """Return a command's output. Its errors go to the terminal."""
    words = list(map(str, command))
    done = subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise Unavailable(f"`{shlex.join(words)}` failed; correct the error above and run the release again")
    return done.stdout


if __name__ == "__main__":
    try:
        main()
    except (Unavailable, OSError) as problem:
        sys.exit(f"dev release: {problem}")
