"""Run the commands that the manual shows."""

from __future__ import annotations

import contextlib
import io
import json
import re
import shlex
from pathlib import Path
from unittest import mock

from netqos.cli.client import StatusClient
from netqos.cli.ctl import main

BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class Shell:
    """Runs the examples' commands against one daemon and keeps the last exit code."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.code = 0

    def run(self, line: str) -> str:
        words = shlex.split(line)
        if words == ["echo", "$?"]:
            return f"{self.code}\n"
        return self.curl(words[1:]) if words[0] == "curl" else self.netqosctl(words[1:])

    def netqosctl(self, words: list[str]) -> str:
        data = io.BytesIO()
        shown = io.TextIOWrapper(data, encoding="utf-8", write_through=True)
        with contextlib.redirect_stdout(shown), contextlib.redirect_stderr(shown):
            self.code = main(["--socket", str(self.path), *words])
        return data.getvalue().decode()

    def curl(self, words: list[str]) -> str:
        options = dict(zip(words[:-1:2], words[1:-1:2], strict=True))
        assert options["--unix-socket"] == "/run/netqos/netqosd.sock"
        client = StatusClient(str(self.path))
        body = json.loads(options["-d"]) if "-d" in options else None
        target = words[-1].removeprefix("http://netqos")
        answers = []
        with mock.patch.object(
            StatusClient, "_checked", lambda _self, _status, answer: answers.append(answer)
        ):
            client._request(options.get("-X", "GET"), target, body, 10)
        return json.dumps(answers[0], indent=2) + "\n"


def rewritten(text: str, shell: Shell) -> str:
    """Return the document with the current output of its commands."""

    def block(match: re.Match[str]) -> str:
        commands = [line for line in match[1].splitlines() if line.startswith("$ ")]
        return "```console\n" + "".join(f"{line}\n{shell.run(line[2:])}" for line in commands) + "```"

    return BLOCK.sub(block, text)
