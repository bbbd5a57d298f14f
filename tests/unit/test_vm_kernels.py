import pytest

from testbed.environment import Unavailable
from testbed.vm.kernels import releases_of
from testbed.vm.uml_build import KNOWN_SERIES, choose_series

RELEASES = [
    "6.1.0-9-amd64",
    "6.1.0-40-amd64",
    "6.1.0-41-cloud-amd64",
    "6.1.0-41-amd64-unsigned",
    "6.12.107+deb13-amd64",
    "6.18.9+deb13-amd64",
    "6.18.15+deb13-amd64",
    "amd64",
]


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("6.1", ["6.1.0-40-amd64", "6.1.0-9-amd64"]),
        ("6.18", ["6.18.15+deb13-amd64", "6.18.9+deb13-amd64"]),
        ("6.18.9", ["6.18.9+deb13-amd64"]),
        ("5.4", []),
    ],
)
def test_a_version_selects_its_standard_releases_with_the_newest_first(version, expected):
    assert releases_of(version, RELEASES) == expected


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [(["6.12", KNOWN_SERIES, "99.1"], KNOWN_SERIES), (["6.12", "99.9", "99.10"], "99.10")],
)
def test_the_known_series_is_preferred_to_the_newest(offered, chosen):
    assert choose_series(["linux-source", *(f"linux-source-{series}" for series in offered)]) == chosen


def test_a_mirror_without_sources_is_reported():
    with pytest.raises(Unavailable, match="linux-source"):
        choose_series([])
