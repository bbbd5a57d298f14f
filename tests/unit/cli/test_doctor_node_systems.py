"""doctor on the kernels and saved firewalls of common node systems."""

import pytest

from netqos.cli.doctor import firewall, host
from netqos.cli.doctor.check import Host, Verdict


def host_with(root, files):
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return Host(root=root)


def kernel(root, release, *lacking):
    config = "".join(f"CONFIG_{option}=y\n" for _, option, _ in host.OPTIONS if option not in lacking)
    return host_with(root, {"proc/sys/kernel/osrelease": release, f"boot/config-{release}": config})


@pytest.mark.parametrize(
    "option",
    [
        "NFT_FIB_INET",
        "NFT_SOCKET",
        "NFT_FWD_NETDEV",
        "NFT_DUP_NETDEV",
        "NF_TABLES_NETDEV",
        "IFB",
        "NETFILTER_EGRESS",
    ],
)
def test_each_missing_option_is_named(tmp_path, option):
    (check,) = host.kernel_options(kernel(tmp_path, "6.12.0", option))
    assert check.verdict is Verdict.WARN
    assert check.hint.endswith(f"CONFIG_{option}")


@pytest.mark.parametrize(
    ("release", "lacking", "is_doubted"),
    [
        ("5.14.0-284.el9", "", True),
        ("6.5.0", "", True),
        ("5.15.0", "NETFILTER_EGRESS", False),
        ("6.8.0", "", False),
    ],
)
def test_an_egress_hook_from_before_the_port_fix_is_doubted(tmp_path, release, lacking, is_doubted):
    checks = host.kernel_options(kernel(tmp_path, release, lacking))
    assert any(check.verdict is Verdict.UNKNOWN for check in checks) == is_doubted


@pytest.mark.parametrize(
    ("files", "verdicts"),
    [
        ({}, []),
        ({"etc/nftables.conf": '# table inet netqos {\ninclude "../etc/nftables.conf"'}, ["ok"]),
        ({"etc/nftables.conf": "table inet filter {\n}\ntable inet netqos {\n}"}, ["warn"]),
        (
            {
                "etc/sysconfig/nftables.conf": 'include "/etc/n/*.nft"',
                "etc/n/a.nft": "table netdev netqos_edge {",
            },
            ["warn"],
        ),
    ],
)
def test_saved_tables_are_found(tmp_path, files, verdicts):
    assert [check.verdict.value for check in firewall.saved_tables(host_with(tmp_path, files))] == verdicts
