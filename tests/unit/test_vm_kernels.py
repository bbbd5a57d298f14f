import pytest

from testbed.vm.kernels import releases_of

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
