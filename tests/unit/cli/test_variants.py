"""Spelling and encoding variants of every input file give the same result, or an error that names the cause."""

import codecs
import io
import json
from dataclasses import replace

import pytest

from netqos.cli.arguments import COMMANDS
from netqos.cli.client import InputRejected
from netqos.cli.ctl import main
from netqos.cli.demo.command import parser as demo_parser
from netqos.cli.demo.policy import read_policy
from netqos.cli.text_file import read_text
from netqos.engine.node.nodeslo_validation import read_slo
from netqos.errors import Rejected
from netqos.model.levels import Level
from netqos.settings.loader import parse_documents
from netqos.simulation.scenario import read_scenario
from netqos.sources.last_good import read_settings
from tests.unit.cli.daemon import running
from tests.unit.engine.control.rounds import busy_course, written
from tests.unit.status.sample import SampleAgent

POLICY = """\
# f\u00fcr the \u201cshop\u201d\u00a0nodes
node:
  uplinks: [eth0]
  bandwidth:
    tx: 200M
policy:
  enable: true
  levels:
    l1: {txMin: 20M, txMax: 150M}
"""
TEXTS = {
    "configuration": POLICY
    + """\
workloads:
  - name: web
    match: {addresses: [10.88.0.10, "fd00::10"]}
    limits: {ingress: 200M}
    rules:
      egress:
        - matchs: [{type: port, expr: "80"}]
          actions: [{action: bandwidth_max, value: 200M}]
""",
    "scenario": POLICY + "workloads:\n  - {name: web, limits: {egress: 200M}, egress: [udp 200M from=1s]}\n",
    "nodeslo": """\
# f\u00fcr the \u201cshop\u201d\u00a0nodes
apiVersion: slo.koordinator.sh/v1alpha1
kind: NodeSLO
spec:
  networkQOSStrategy:
    enable: true
    nodeBandwidthLimit:
      hw:
        tx: 200M
      l1: {txMin: 20M, tx: 150M}
""",
}


def load(kind, path):
    """Read a file as its command does; line numbers are left out of the result."""
    if kind == "configuration":
        return replace(read_settings(path, parse_documents), places={})
    if kind == "nodeslo":
        return read_slo(read_text(str(path)), path.name)
    scenario = read_scenario(read_text(str(path)), path.name)
    return replace(scenario, settings=replace(scenario.settings, places={}))


@pytest.fixture(params=TEXTS)
def read(request, tmp_path):
    """Return a function that reads one kind of file after a change of its text."""

    def changed(change):
        content = change(TEXTS[request.param])
        path = tmp_path / "input.yaml"
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return load(request.param, path)

    return changed


def swap(old, new):
    def change(text):
        assert old in text
        return text.replace(old, new)

    return change


UNITS = ("200Mbit", "200 Mbit/s", "200Mbps", "200 Mbps", "200Mb/s", "200mbit", "0.2 GBit/s", "200000Kbps")
EQUIVALENT = {
    "utf-8 bom": lambda text: text.encode("utf-8-sig"),
    "utf-16 le": lambda text: codecs.BOM_UTF16_LE + text.replace("\n", "\r\n").encode("utf-16-le"),
    "utf-16 be": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "utf-32": lambda text: text.encode("utf-32"),
    "crlf": swap("\n", "\r\n"),
    "cr": swap("\n", "\r"),
    "trailing spaces": swap("\n", "  \n"),
    "no final newline": str.rstrip,
    "document markers": lambda text: f"---\n{text}---\n",
    "upper-case level": swap("l1:", "L1:"),
    "merge key": swap("txMin: 20M", "<<: {txMin: 20M}"),
}


@pytest.mark.parametrize("name", EQUIVALENT)
def test_an_equivalent_file_gives_the_same_result(read, name):
    assert read(EQUIVALENT[name]) == read(str)


@pytest.mark.parametrize("spelling", UNITS)
def test_a_bandwidth_may_have_a_unit(read, spelling):
    quantity = {"0.2 GBit/s": "0.2G", "200000Kbps": "200000k"}.get(spelling, "200M")
    assert read(swap("200M", spelling)) == read(swap("200M", quantity))


REFUSED = {
    "no-break space after a key": (swap("enable: ", "enable:\u00a0"), "no-break space (U+00A0)"),
    "no-break space as indentation": (swap("  enable", "\u00a0 enable"), "no-break space"),
    "no-break space after a value": (swap("200M\n", "200M\u00a0\n"), "no-break space"),
    "zero width space": (swap("enable", "en\u200bable"), "zero width space"),
    "soft hyphen": (swap("txMin", "tx\u00adMin"), "soft hyphen"),
    "byte order mark inside": (swap("  enable", "\ufeff  enable"), "U+FEFF"),
    "line separator": (swap("true\n", "true\u2028"), "line separator"),
    "typographic quotes": (swap("20M", "\u201c20M\u201d"), "left double quotation mark"),
    "full-width colon": (swap("enable: ", "enable\uff1a"), "fullwidth colon"),
    "tab": (swap("\n    ", "\n\t"), "never with tabs"),
    "code fence": (lambda text: f"```yaml\n{text}```\n", "code fence"),
    "windows-1252": (lambda text: text.encode("cp1252"), "byte 0xfc"),
    "utf-16 without a mark": (lambda text: text.partition("\n")[2].encode("utf-16-le"), "UTF-8"),
    "truncated utf-16": (lambda text: text.encode("utf-16")[:-1], "UTF-16"),
    "decimal comma": (swap("tx: 200M", "tx: 1,5G"), "did you mean 1.5G?"),
    "decimal comma in braces": (swap("20M", "2,5M"), "decimal point"),
    "thousands comma in braces": (swap("20M", "2,500k"), "without commas"),
    "mbps": (swap("tx: 200M", "tx: 200mbps"), "200M in bits, 1600M in bytes"),
    "bytes": (swap("tx: 200M", "tx: 200 MB/s"), "200M in bits, 1600M in bytes"),
    "milli": (swap("tx: 200M", "tx: 200m"), "did you mean 200M?"),
    "upper-case key": (swap("txMin", "TXMIN"), "did you mean txMin?"),
    "second document": (lambda text: f"{text}---\n{text}", "second document"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_an_ambiguous_or_damaged_file_is_refused_with_the_cause(read, name):
    change, cause = REFUSED[name]
    with pytest.raises((Rejected, InputRejected)) as refused:
        read(change)
    assert cause in " ".join((str(refused.value), *refused.value.problems))


def settings(*texts):
    return parse_documents([(f"{number}.yaml", text) for number, text in enumerate(texts)])


@pytest.mark.parametrize(
    ("text", "line", "column"),
    [
        ("log: {}\nnode:\u00a0 {}", 2, 6),
        ("node: {uplinks: [\u201ceth0\u201d]}", 1, 18),
        ("node: {uplinks: [eth0\uff0ceth1]}", 1, 22),
        ("node: {uplinks: [bond\u20110]}", 1, 22),
        ("policy:\n  levels:\n    l1: {}\n    L1: {}", 4, 5),
    ],
)
def test_the_error_points_at_the_cause(text, line, column):
    with pytest.raises(Rejected) as refused:
        settings(text)
    assert [(problem.line, problem.column) for problem in refused.value.located] == [(line, column)]


def test_paths_and_backend_options_stay_as_written():
    parsed = settings("paths: {net: /srv/a\u2013b}\nbackendOptions: {x: {tx: 1Mbit, note: '\u201ca\u00a0b'}}")
    assert str(parsed.paths.net) == "/srv/a\u2013b"
    assert parsed.backend_options == {"x": {"tx": "1Mbit", "note": "\u201ca\u00a0b"}}


def test_a_level_key_merges_across_files_in_either_case():
    parsed = settings("policy: {levels: {L1: {txMin: 1M, txMax: 5M}}}", "policy: {levels: {l1: {txMax: 9M}}}")
    level = parsed.policy.levels[Level.L1]
    assert (level.guarantee.tx, level.ceiling.tx) == (1_000_000, 9_000_000)


def test_a_class_in_the_wrong_case_is_reported():
    (notice,) = settings("classes:\n  BE: l2\n  ls: l0\n  gold: l0").notices
    assert (notice.code, notice.subject, "LS?" in notice.message) == ("unknown-key", "0.yaml line 3", True)


def test_a_list_of_ports_in_braces_is_not_taken_for_a_decimal():
    with pytest.raises(Rejected, match="quote a list"):
        settings(TEXTS["configuration"].replace('"80"', "80,8080"))


def test_auto_takes_a_total_with_a_unit():
    parsed = settings("node: {bandwidth: auto 10 Gbit/s}")
    assert (parsed.bandwidth.rx, parsed.follows.rx) == (10_000_000_000, True)


def test_an_address_may_have_a_host_prefix_only():
    text = "workloads: [{name: a, match: {addresses: [10.88.0.10/32, 'fd00::10/128']}}]"
    assert settings(text).workloads[0].match.addresses == ("10.88.0.10", "fd00::10")
    for wrong in (text.replace("/32", "/24"), text.replace("/128", "/32")):
        with pytest.raises(Rejected, match="is a network"):
            settings(wrong)


def test_simulate_warns_about_a_bandwidth_without_a_unit(tmp_path, capsys):
    path = tmp_path / "s.yaml"
    path.write_text(
        TEXTS["scenario"].replace("egress: 200M", "egress: 10000") + "length: 500ms\n", encoding="utf-8"
    )
    assert main(["simulate", str(path)]) == 0
    assert "did you mean 10000M?" in capsys.readouterr().err


def test_the_demo_reads_a_policy_as_the_daemon_does():
    variant = POLICY.replace("l1", "L1").replace("20M", "20 Mbit/s") + "---\n"
    assert read_policy(variant, "p", None) == read_policy(POLICY, "p", None)


def test_the_spec_of_kubectl_output_is_read_from_standard_input(monkeypatch):
    exported = TEXTS["nodeslo"] + 'metadata: {name: worker-2, resourceVersion: "231"}\nstatus: {}\n'
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(exported.encode("utf-16"))))
    assert read_slo(read_text("-"), "stdin") == read_slo(TEXTS["nodeslo"], "f")


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: f"{text}\n".encode(),
        lambda text: ("\n" + text.replace("\n", "\n \n") + " ").encode(),
    ],
    ids=["bom and crlf", "utf-16", "blank last line", "blank lines"],
)
def test_a_recording_saved_by_an_editor_is_replayed(change, tmp_path, capsys):
    def replayed(content):
        (tmp_path / "loop").write_bytes(content)
        assert main(["replay", str(tmp_path / "loop"), "--json"]) == 0
        return capsys.readouterr()

    text = "".join(f"{line}\n" for line in written(busy_course()))
    assert replayed(change(text)) == replayed(text.encode())


def test_limit_takes_units_and_days(capsys):
    with running(SampleAgent()) as socket:
        words = ["limit", "web", "--egress", "10 Mbit/s", "--ingress", "20Mbps", "--for", "1d", "--json"]
        assert main(["--socket", str(socket), *words]) == 0
    answer = json.loads(capsys.readouterr().out)
    assert (answer["egress_bps"], answer["ingress_bps"]) == (10_000_000, 20_000_000)
    assert answer["expires_in_s"] == pytest.approx(86_400, abs=60)


def test_other_options_take_units():
    (top,) = (command for command in COMMANDS if command.name == "top")
    (interval,) = (argument.type for argument in top.arguments if argument.name == "--interval")
    assert [interval(text) for text in ("2s", "500ms", "2", ".5")] == [2, 0.5, 2, 0.5]
    demo = demo_parser().parse_args(["--total", "1Gbit", "--seconds", "1m"])
    assert (demo.total, demo.seconds) == (1_000_000_000, 60)
