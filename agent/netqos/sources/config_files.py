"""Read the configuration files as text: the main file, then conf.d/*.yaml in name order.

A FIFO, device or folder in place of a file is reported without blocking. The files are reread until two consecutive
reads agree, so a set that is being replaced is never seen half-updated. `netqos.settings.loader` parses the texts.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from netqos.errors import Rejected
from netqos.model.health import Finding, error, info
from netqos.parsing.characters import decode, describe_undecodable

MAX_FILE_BYTES = 2**20
FOLDER = "conf.d"

_ALLOWED = "allowed: a regular file, or a link to one"

_MAX_READS = 5

Documents = tuple[tuple[str, str], ...]
"""(name, text) of each file. Names are relative to the main file's folder."""


class NotAFile(Exception):
    """The opened path is not a regular file; `kind` describes its type."""

    def __init__(self, mode: int) -> None:
        """`mode` is `st_mode` from `stat`."""
        super().__init__()
        self.kind = _kind(mode)


def open_error_finding(file_path: Path, problem: OSError | NotAFile) -> Finding:
    """Build the finding for a file that cannot be opened or read."""
    if isinstance(problem, NotAFile):
        return _not_a_file(file_path, problem.kind)
    match problem.errno:
        case errno.ENOENT | errno.ENOTDIR:
            missing = (
                "the link's target does not exist" if file_path.is_symlink() else "there is no such file"
            )
            return error(
                "configuration-missing",
                str(file_path),
                f"{missing}; {_ALLOWED}",
                hint=_creation_hint(file_path),
            )
        case errno.ENXIO | errno.ENODEV:
            return _not_a_file(file_path, "a socket, or a missing device")
        case errno.ELOOP:
            message = f"the symbolic links form a loop; {_ALLOWED}"
            hint = "point the link at a regular file (see namei -l)"
            return error("configuration-not-a-file", str(file_path), message, hint=hint)
        case _:
            return unreadable(file_path, problem)


def unreadable(file_path: Path, problem: OSError) -> Finding:
    """Report a file or folder that exists but cannot be read."""
    return error(
        "configuration-unreadable",
        str(file_path),
        f"cannot be read: {problem.strerror}",
        hint="give read permission to the user that runs netqosd",
    )


def not_a_folder(folder: Path) -> Finding:
    """Report that conf.d is not a folder."""
    return error(
        "configuration-not-a-folder",
        str(folder),
        "is not a folder; allowed: a folder of *.yaml files, or nothing",
        hint="move the file into a new folder of that name, as 10-local.yaml",
    )


def too_large(file_path: Path) -> Finding:
    """Report a file above the size limit."""
    message = f"the file is too large; allowed: up to {MAX_FILE_BYTES} bytes"
    return error(
        "configuration-too-large",
        str(file_path),
        message,
        hint="check that it is the right file, or split it",
    )


def not_text(name: str, problem: UnicodeDecodeError) -> Finding:
    """Report bytes that cannot be decoded, at their line."""
    line, message = describe_undecodable(problem)
    return error("configuration-not-text", f"{name} line {line}", message, hint="save the file as UTF-8")


def empty(name: str) -> Finding:
    """Report a file without content, which is probably still being written."""
    return error(
        "configuration-empty",
        f"{name} line 1",
        "the file is empty or has only comments; it may still be being written",
        hint="write {} if it is meant to be empty, or remove it from conf.d",
    )


def ignored(file_path: Path) -> Finding:
    """Report a file in conf.d that looks like configuration but is not read."""
    return info(
        "configuration-ignored",
        str(file_path),
        "the file is ignored; only names that end in .yaml and do not begin with a dot are read",
        hint=f"rename it to {file_path.stem}.yaml, or to {file_path.name}.off to disable it",
    )


def _not_a_file(file_path: Path, kind: str) -> Finding:
    return error(
        "configuration-not-a-file", str(file_path), f"is {kind}; {_ALLOWED}", hint=_creation_hint(file_path)
    )


def _creation_hint(file_path: Path) -> str:
    if file_path.parent.name == FOLDER:
        return f"replace it with a regular file, or remove it from {file_path.parent}"
    return "create the file, or choose another with --config FILE"


def _kind(mode: int) -> str:
    kinds = {
        stat.S_IFDIR: "a folder",
        stat.S_IFIFO: "a named pipe",
        stat.S_IFCHR: "a character device",
        stat.S_IFBLK: "a block device",
    }
    return kinds.get(stat.S_IFMT(mode), "not a regular file")


class Unreadable(Rejected):
    """Some files could not be read. `findings` describes each of them; `documents` holds the readable ones."""

    def __init__(
        self, findings: Iterable[Finding], *, problems: Iterable[str] = (), documents: Documents = ()
    ) -> None:
        """Require at least one finding. `problems` defaults to the findings' texts."""
        self.findings = tuple(findings)
        self.documents = documents
        texts = tuple(problems) or tuple(map(_describe, self.findings))
        message = "; ".join(f"{finding.subject}: {finding.message}" for finding in self.findings)
        super().__init__(message, hint=self.findings[0].hint, problems=texts)


def read_documents(path: Path) -> Documents:
    """Return a consistent snapshot of all files, or raise `Unreadable`."""
    path = path.absolute()
    before = _read_all(path)
    for _ in range(_MAX_READS):
        again = _read_all(path)
        if again == before:
            return again
        before = again
    message = f"the files changed during each of {_MAX_READS} reads"
    raise Unreadable(
        [
            error(
                "configuration-unsteady",
                str(path),
                message,
                hint="wait until the writer has finished; the files are read again automatically",
            )
        ]
    )


def watched_folders(path: Path) -> tuple[Path, ...]:
    """Return the folders to watch: those that hold the files, and those of every symlink on their paths.

    A mounted ConfigMap is updated by replacing its `..data` symlink. A missing folder is represented by its nearest
    existing ancestor.
    """
    unique_folders: dict[Path, None] = {}
    for file_path in (path, path.parent / FOLDER, path.parent / FOLDER / "any.yaml"):
        for folder in _folders_of(file_path):
            unique_folders.setdefault(folder)
    return tuple(unique_folders)


def ignored_files(path: Path) -> tuple[Finding, ...]:
    """Report the files in conf.d that look like configuration but are skipped because of their names."""
    names = _list_folder(path.absolute().parent / FOLDER, [])
    return tuple(
        ignored(file_path) for file_path in names if _is_misnamed_config(file_path) and file_path.is_file()
    )


def _read_all(path: Path) -> Documents:
    texts: list[tuple[str, str]] = []
    findings: list[Finding] = []
    more = [
        file_path for file_path in _list_folder(path.parent / FOLDER, findings) if _is_config_name(file_path)
    ]
    for name, file_path in [
        (path.name, path),
        *((f"{FOLDER}/{file_path.name}", file_path) for file_path in more),
    ]:
        text_or_finding = _read_text(name, file_path)
        if isinstance(text_or_finding, Finding):
            findings.append(text_or_finding)
        else:
            texts.append((name, text_or_finding))
    if findings:
        raise Unreadable(findings, documents=tuple(texts))
    return tuple(texts)


def _list_folder(folder: Path, findings: list[Finding]) -> list[Path]:
    """List conf.d in name order. A missing folder is empty; other errors are appended to `findings`."""
    try:
        return sorted(folder.iterdir(), key=lambda file_path: file_path.name)
    except FileNotFoundError:
        return []
    except NotADirectoryError:
        if folder.parent.is_dir():
            findings.append(not_a_folder(folder))
    except OSError as problem:
        findings.append(open_error_finding(folder, problem))
    return []


def _is_config_name(file_path: Path) -> bool:
    """Match *.yaml, except hidden names, which editors and mounted volumes create."""
    return file_path.name.endswith(".yaml") and not file_path.name.startswith(".")


def _is_misnamed_config(file_path: Path) -> bool:
    has_config_suffix = file_path.suffix.lower() in {".yaml", ".yml", ".json", ".conf"}
    return has_config_suffix and not file_path.name.startswith(".") and not _is_config_name(file_path)


def _read_text(name: str, file_path: Path) -> str | Finding:
    try:
        content = read_regular_file(file_path, MAX_FILE_BYTES + 1)
    except (OSError, NotAFile) as problem:
        return open_error_finding(file_path, problem)
    if len(content) > MAX_FILE_BYTES:
        return too_large(file_path)
    try:
        text = decode(content)
    except UnicodeDecodeError as problem:
        return not_text(name, problem)
    return empty(name) if _is_blank(text) else text


def read_regular_file(path: Path, max_bytes: int) -> bytes:
    """Read the start of a file without blocking. Raise `NotAFile` unless the path is a regular file."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK | os.O_NOCTTY)
    try:
        mode = os.fstat(descriptor).st_mode
        if not stat.S_ISREG(mode):
            raise NotAFile(mode)
        with os.fdopen(descriptor, "rb", closefd=False) as file:
            return file.read(max_bytes)
    finally:
        os.close(descriptor)


def _describe(finding: Finding) -> str:
    text = f"{finding.subject}: {finding.message}"
    return f"{text} ({finding.hint})" if finding.hint else text


def _folders_of(file_path: Path) -> Iterator[Path]:
    """Yield the folder of each symlink on a path, then the nearest existing parent of the resolved path."""
    resolved = file_path.absolute()
    for _ in range(40):  # MAXSYMLINKS of the kernel
        link = next((part for part in reversed([resolved, *resolved.parents]) if part.is_symlink()), None)
        if link is None:
            break
        yield link.parent
        try:
            target = link.readlink()
        except OSError:
            break
        resolved = Path(os.path.normpath(link.parent / target / resolved.relative_to(link)))
    yield next((folder for folder in resolved.parents if folder.is_dir()), Path("/"))


def _is_blank(text: str) -> bool:
    """Return whether the text has only blank lines, comments and YAML document markers."""
    lines = (line.strip() for line in text.splitlines())
    return all(not line or line.startswith("#") or line in {"---", "..."} for line in lines)
