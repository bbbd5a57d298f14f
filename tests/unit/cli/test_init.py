"""netqosctl init under a temporary root. tests/system/test_host_install.py covers real uplinks and systemd."""

import json
import re
import sys
from pathlib import Path

import pytest

from netqos.cli.client import InputRejected
from netqos.cli.ctl import main
from netqos.cli.install import contents
from netqos.model.inputs import UplinkFacts
from netqos.runtime.startup.validation import parse_and_validate

CONFIG, UNIT = "etc/netqos/netqos.yaml", "etc/systemd/system/netqosd.service"


@pytest.fixture
def uplinks(monkeypatch):
    detected_uplinks = [UplinkFacts(name="eth0", speed_bps=10**9)]
    monkeypatch.setattr(contents, "detect_uplinks", lambda _name: detected_uplinks)
    return detected_uplinks


@pytest.fixture
def init(tmp_path, capsys, uplinks):
    def run(*words):
        code = main(["init", "--root", str(tmp_path), "--json", *words])
        out, err = capsys.readouterr()
        return code, ([file_report["result"] for file_report in json.loads(out)["files"]] if out else err)

    return run


def test_it_writes_a_valid_configuration_and_a_unit_and_then_changes_nothing(init, tmp_path):
    assert init("--dry-run") == (0, ["created"] * 6)
    assert list(tmp_path.iterdir()) == []
    assert init("--bandwidth", "500Mbit") == (0, ["created"] * 6)
    text = (tmp_path / CONFIG).read_text()
    settings = parse_and_validate((("netqos.yaml", text),))
    assert (settings.bandwidth.rx, [uplink.name for uplink in settings.uplinks]) == (500_000_000, ["eth0"])
    assert parse_and_validate(
        (("netqos.yaml", re.sub(r"^#(?=\w|  )", "", text, flags=re.MULTILINE)),)
    ).workloads
    assert f"ExecStart={Path(sys.executable).parent}/netqosd --config" in (tmp_path / UNIT).read_text()
    assert init("--bandwidth", "500M") == (0, ["unchanged"] * 6)


@pytest.mark.parametrize(
    ("words", "results"),
    [
        ((), ["kept", "kept"]),
        (("--replace", "service"), ["kept", "replaced"]),
        (("--replace", "config"), ["replaced", "kept"]),
        (("--replace", "all"), ["replaced", "replaced"]),
    ],
)
def test_an_edited_file_is_overwritten_only_when_asked(init, tmp_path, words, results):
    init()
    for name in (CONFIG, UNIT):
        (tmp_path / name).write_text("mine")
    assert init(*words)[1][:2] == results
    assert [(tmp_path / name).read_text() == "mine" for name in (CONFIG, UNIT)] == [
        outcome == "kept" for outcome in results
    ]


def test_a_dangling_link_is_kept_and_never_written_through(init, tmp_path):
    (tmp_path / UNIT).parent.mkdir(parents=True)
    (tmp_path / UNIT).symlink_to(tmp_path / "elsewhere")
    assert (init()[1][1], init("--replace", "service")[1][1]) == ("kept", "replaced")
    assert not (tmp_path / "elsewhere").exists()


def test_a_bandwidth_that_would_be_ignored_is_rejected(init):
    init()
    code, message = init("--bandwidth", "2G")
    assert (code, "--replace config" in message) == (5, True)


@pytest.mark.parametrize(
    "words", [(), ("--bandwidth", "fast"), ("--bandwidth", "1M"), ("--bandwidth", "1G}\nx: {")]
)
def test_nothing_is_written_without_a_valid_capacity(init, uplinks, tmp_path, words):
    uplinks.append(UplinkFacts(name="eth1"))
    code, message = init(*words)
    assert (code, "--bandwidth" in message, list(tmp_path.iterdir())) == (5, True, [])


def test_nothing_is_written_if_a_later_file_cannot_be(init, tmp_path):
    (tmp_path / "usr").write_text("")
    assert (init()[0], [entry.name for entry in tmp_path.iterdir()]) == (5, ["usr"])


def test_an_installation_that_the_service_could_not_start_is_rejected():
    contents.require_visible(Path("/opt/netqos/bin"), Path("/homework/bin"))
    with pytest.raises(InputRejected, match="hides /home"):
        contents.require_visible(Path("/home/alice/venv/bin"))
    with pytest.raises(InputRejected):
        contents.unit(Path("/opt/100% net/netqosd"))
