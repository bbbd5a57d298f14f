"""netqosctl replay: run recorded rounds through the control loop again, without a daemon.

Under the recorded policy every decision must match the recording. With --policy, it also reports what the other policy
would have decided for the same samples.
"""

from __future__ import annotations

import io
import stat
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType

from netqos.cli.client import InputRejected
from netqos.cli.commands.base import DONE, FAILED, Call
from netqos.cli.output.progress import Progress
from netqos.cli.output.replay import as_json, show
from netqos.cli.text_file import display_name, read_text
from netqos.errors import Rejected
from netqos.parsing.characters import encoding_of
from netqos.recording.format import MAX_LINE_LENGTH, Policies, RoundReader
from netqos.recording.replay import Change, Replay, policies_under
from netqos.settings.values import Settings

HINT = "name a file that netqosctl record made"


class RecordedLines:
    """Reads a recording line by line, so that its size does not matter.

    An unterminated last line, left by a killed recorder, is skipped. `cut_off` is its number, or 0.
    """

    def __init__(self, path: Path) -> None:
        """Open the file; raises `InputRejected` unless it is a readable regular file."""
        self.cut_off = 0
        try:
            file_status = path.stat()
            if not stat.S_ISREG(file_status.st_mode):
                raise InputRejected(f"{path} is not a regular file", hint=HINT)
            self._size = file_status.st_size
            self._file = path.open("rb")
            self._text = io.TextIOWrapper(self._file, encoding_of(self._file.peek(4)), errors="replace")
        except OSError as problem:
            raise InputRejected(f"{path} cannot be read: {problem.strerror}", hint=HINT) from None

    def __enter__(self) -> RecordedLines:
        """Return the open reader."""
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _problem: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Close the file."""
        self._text.close()

    @property
    def share(self) -> float:
        """The fraction of the file read so far."""
        return min(1.0, self._file.tell() / max(1, self._size))

    def __iter__(self) -> Iterator[tuple[int, str]]:
        """Yield each line that is not blank with its number, from 1 on."""
        number = 0
        while line := self._text.readline(MAX_LINE_LENGTH + 2):
            number += 1
            if line.isspace():
                continue
            if not line.endswith("\n") and len(line) <= MAX_LINE_LENGTH and number > 1:
                self.cut_off = number
                return
            if not line.isascii():
                raise Rejected("not ASCII text", subject=f"line {number}", hint=HINT)
            yield number, line.rstrip("\n")


def run(call: Call) -> int:
    """Replay a file and print the result; exit with 1 if a decision differs from the recording."""
    path = Path(call.arguments.file)
    policy = call.arguments.policy
    replay = Replay(_policy_change(policy) if policy is not None else None)
    with RecordedLines(path) as lines, Progress(call.screen.stderr) as progress:
        try:
            for entry in RoundReader().read(lines):
                replay.take(entry)
                progress.update(path.name, lines.share)
        except Rejected as problem:
            raise InputRejected(f"{path} {problem.subject}: {problem.message}", hint=problem.hint) from None
    if not replay.comparison.heads:
        raise InputRejected(f"{path} is empty", hint="netqosctl record FILE makes one")
    if lines.cut_off:
        call.screen.note(f"{path} line {lines.cut_off} is truncated; replaying the lines before it")
    if call.wants_json:
        call.screen.json("replay", as_json(replay.comparison, compares=policy is not None))
    else:
        show(call.screen, replay.comparison, compares=policy is not None, limit=call.arguments.most)
    return FAILED if replay.comparison.unequal_count else DONE


def _policy_change(name: str) -> Change:
    """Return a function that applies a configuration file's policy to recorded policies."""
    settings = _settings(name)

    def changed(recorded: Policies) -> Policies:
        try:
            return policies_under(settings, recorded)
        except Rejected as problem:
            raise _invalid_policy(name, problem) from None

    return changed


def _settings(name: str) -> Settings:
    from netqos.settings.loader import parse_documents  # noqa: PLC0415 - pydantic is slow to import

    text = read_text(name)
    try:
        return parse_documents([(display_name(name), text)])
    except Rejected as problem:
        raise _invalid_policy(name, problem) from None


def _invalid_policy(name: str, problem: Rejected) -> InputRejected:
    problems = problem.problems or (problem.message,)
    return InputRejected(f"the policy in {name} is invalid", hint=f"correct {name}", problems=problems)
