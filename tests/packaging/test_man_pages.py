"""Every `--help` has an example that parses, and the man pages render with every command and option."""

import re
import shlex
import subprocess

import pytest

from netqos.cli import ctl, daemon_command, parser
from netqos.cli.arguments import COMMANDS
from netqos.cli.demo.command import parser as demo_parser
from netqos.cli.install.man import pages


@pytest.mark.parametrize("name", [command.name for command in COMMANDS])
def test_help_has_a_valid_example_and_fits_eighty_columns(name, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    with pytest.raises(SystemExit):
        ctl.main([name, "--help"])
    text = capsys.readouterr().out
    examples = re.findall(r"^  netqosctl (.*)$", text.partition("examples:")[2], re.MULTILINE)
    assert examples
    for words in map(shlex.split, examples):
        assert words[0] == name
        demo_parser().parse_args(words[1:]) if name == "demo" else parser.parse(words)
    assert max(map(len, text.splitlines())) <= 80


def test_the_daemons_examples_parse():
    for example in daemon_command.EXAMPLES:
        assert example in daemon_command.build_parser().format_help()
        daemon_command.build_parser().parse_args(shlex.split(example)[1:])


def test_the_pages_do_not_depend_on_the_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "50")
    narrow = pages()
    monkeypatch.setenv("COLUMNS", "200")
    assert pages() == narrow


@pytest.mark.extended
def test_the_pages_render_without_warnings(require_kernel):
    require_kernel("tool:groff")
    text = {}
    for name, source in pages().items():
        command = ["groff", "-man", "-ww", "-Tascii", "-P-cbou"]
        done = subprocess.run(command, input=source, capture_output=True, text=True, check=True)
        assert done.stderr == ""
        text[name] = done.stdout
    words = [
        word
        for command in COMMANDS
        for word in (
            f"netqosctl {command.name}",
            *(a.name for a in command.arguments if a.name.startswith("--")),
        )
    ]
    assert [word for word in (*words, "--seconds", "EXAMPLES") if word not in text["netqosctl.8"]] == []
    assert "--check-config" in text["netqosd.8"]
    assert text["netqosctl.8"].count("--socket") == 2  # in the synopsis and among the options
    assert re.search(r"\n +4 +no such pod, override or device\n", text["netqosctl.8"])
    assert not re.search(r"[a-z]-\n", text["netqosctl.8"])
