"""netqosctl replay: recorded rounds run again through the loop's own step, also under another policy.

No daemon is asked. With the recorded policies the decisions must be the recorded ones; it is an error where they are
not. With another policy it is told what would have been decided of the same samples.

The lines of a recording's file, one at a time, however large it is.
"""

from __future__ import annotations

import io
import stat
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType

from netqos.cli.client import InputRejected
from netqos.cli.output.findings import DONE, FAILED, Call
from netqos.cli.output.replay import as_json, show
from netqos.cli.output.screen import Progress
from netqos.cli.text_file import display_name, read_text
from netqos.errors import Rejected
from netqos.parsing.characters import encoding_of
from netqos.recording.format import LONGEST_LINE, Policies, RoundReader
from netqos.recording.replay import Change, Replay, policies_under
from netqos.settings.values import Settings

HINT = "name a file that netqosctl record made"


class RecordedLines:
    """Numbered lines. One without its end, the last of a recording that was killed, is left out: `cut_off` is its
    number, 0 where there is none.
    """

    def __init__(self, path: Path) -> None:
        """`InputRejected` for what is no file that can be read."""
        self.cut_off = 0
        try:
            found = path.stat()
            if not stat.S_ISREG(found.st_mode):
                raise InputRejected(f"{path} is no file", hint=HINT)
            self._size = found.st_size
            self._file = path.open("rb")
            self._text = io.TextIOWrapper(self._file, encoding_of(self._file.peek(4)), errors="replace")
        except OSError as problem:
            raise InputRejected(f"{path} cannot be read: {problem.strerror}", hint=HINT) from None

    def __enter__(self) -> RecordedLines:
        """The lines themselves."""
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _problem: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Close the file."""
        self._text.close()

    @property
    def share(self) -> float:
        """How much of the file has been read, of 1."""
        return min(1.0, self._file.tell() / max(1, self._size))

    def __iter__(self) -> Iterator[tuple[int, str]]:
        """Yield each line that is not blank with its number, from 1 on."""
        number = 0
        while line := self._text.readline(LONGEST_LINE + 2):
            number += 1
            if line.isspace():
                continue
            if not line.endswith("\n") and len(line) <= LONGEST_LINE and number > 1:
                self.cut_off = number
                return
            if not line.isascii():
                raise Rejected("this is no text", subject=f"line {number}", hint=HINT)
            yield number, line.rstrip("\n")


def run(call: Call) -> int:
    """Replay a file and show what came of it."""
    path, policy = Path(call.arguments.file), call.arguments.policy
    replay = Replay(_change(policy) if policy is not None else None)
    with RecordedLines(path) as lines, Progress(call.screen.talk) as progress:
        try:
            for entry in RoundReader().read(lines):
                replay.take(entry)
                progress.tell(path.name, lines.share)
        except Rejected as problem:
            raise InputRejected(f"{path} {problem.subject}: {problem.message}", hint=problem.hint) from None
    if not replay.found.heads:
        raise InputRejected(f"{path} is empty: no recording", hint="netqosctl record FILE makes one")
    if lines.cut_off:
        call.screen.say(f"{path} line {lines.cut_off} is cut off; what stands before it is replayed")
    if call.wants_json:
        call.screen.json("replay", as_json(replay.found, compares=policy is not None))
    else:
        show(call.screen, replay.found, compares=policy is not None, most=call.arguments.most)
    return FAILED if replay.found.unequal_count else DONE


def _change(name: str) -> Change:
    """What the policy of a configuration file makes of recorded ones."""
    settings = _settings(name)

    def changed(recorded: Policies) -> Policies:
        try:
            return policies_under(settings, recorded)
        except Rejected as problem:
            raise _wrong(name, problem) from None

    return changed


def _settings(name: str) -> Settings:
    from netqos.settings.loader import parse_documents  # noqa: PLC0415 - pydantic, for those who give a policy

    text = read_text(name)
    try:
        return parse_documents([(display_name(name), text)])
    except Rejected as problem:
        raise _wrong(name, problem) from None


def _wrong(name: str, problem: Rejected) -> InputRejected:
    problems = problem.problems or (problem.message,)
    return InputRejected(f"the policy in {name} is wrong", hint=f"correct {name}", problems=problems)
