"""Build the wheel, the image archive, its SBOM and the chart, and optionally publish the image and the chart."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from testbed.environment import ROOT, Unavailable
from tools.release import chart, files
from tools.release.commands import ReleaseFailed, run, step
from tools.release.registry import NAME, Destination, parse_address, parse_chart_repository
from tools.version import VERSION


def main() -> None:
    parser = _parser()
    options = parser.parse_args()
    destination = _destination(parser, options)
    for path in options.image:
        if not path.is_file():
            raise ReleaseFailed(
                f"--image {path} is not a file; give a Docker archive, or omit it to build one"
            )
    if options.output.exists() and not options.output.is_dir():
        raise ReleaseFailed(f"--output {options.output} is not a folder; give a folder or a new name")
    output = options.output.absolute()
    output.mkdir(parents=True, exist_ok=True)
    images = _images(options.image, output)
    with step("building the wheel"):
        wheel = files.write_wheel(output)
    package = _published_chart(images, destination, output) if destination else _local_chart(images, output)
    with step("writing the checksums"):
        written = [
            wheel,
            *(path for image in images for path in (image.archive, image.sbom) if path),
            package,
        ]
        written.append(files.write_checksums(output, written))
    print(*written, sep="\n")
    if destination:
        print(
            f"helm install netqos oci://{destination.chart} -n netqos-system --create-namespace --wait",
            *destination.helm_flags,
        )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="./dev release", description=__doc__)
    parser.add_argument(
        "--push", type=parse_address, metavar="REGISTRY", help="publish to HOST[:PORT][/PATH]"
    )
    parser.add_argument(
        "--chart-repository",
        type=parse_chart_repository,
        metavar="ADDRESS",
        help="publish the chart here, such as docker.io/team/netqos-chart; default: REGISTRY/charts/netqos",
    )
    parser.add_argument("--plain-http", action="store_true", help="the registry has no TLS")
    parser.add_argument(
        "--image",
        type=Path,
        metavar="FILE",
        action="append",
        default=[],
        help="use this Docker archive instead of building; repeat it for each architecture",
    )
    parser.add_argument("--output", type=Path, default=ROOT / "dist", metavar="FOLDER", help="default: dist")
    return parser


def _destination(parser: argparse.ArgumentParser, options: argparse.Namespace) -> Destination | None:
    if not options.push:
        if options.chart_repository:
            parser.error("--chart-repository needs --push, which says where the image goes")
        return None
    image = f"{options.push}/{NAME}"
    if options.chart_repository == image:
        parser.error(f"the chart would overwrite the image at {image}; give --chart-repository {image}-chart")
    repository = options.chart_repository or f"{options.push}/charts/{NAME}"
    return Destination(image=image, chart=repository, is_plain_http=options.plain_http)


def _images(given: list[Path], output: Path) -> list[files.Image]:
    labels = {}  # the commit of a given image is unknown
    if not given:
        labels = files.revision_label()
        with step("building the image"):
            given = [Path(run(ROOT / "dev", "image").strip())]
    with step("writing the image archive and its SBOM"):
        return files.write_images(given, output, labels)


def _local_chart(images: list[files.Image], output: Path) -> Path:
    with step("packaging the chart"):
        return chart.package(
            output, name=NAME, architectures=[image.architecture for image in images], repository=NAME, tag=""
        )


def _published_chart(images: list[files.Image], destination: Destination, output: Path) -> Path:
    with step(f"pushing the image to {destination.image}"):
        digest = destination.push_images({image.architecture: image.archive for image in images})
    with step(f"pushing the chart to {destination.chart}"):
        package = chart.package(
            output,
            name=destination.chart_name,
            architectures=[image.architecture for image in images],
            repository=destination.image,
            tag=f"{VERSION}@{digest}",  # nodes that cached an earlier push of this version pull the new one
        )
        destination.push_chart(package)
    return package


if __name__ == "__main__":
    try:
        main()
    except (ReleaseFailed, Unavailable, OSError) as problem:
        sys.exit(f"dev release: {problem}")
