"""Merge and validate the configuration files (docs/configuration.md).

The main file comes first, then conf.d in name order. Maps merge by key, workload lists are concatenated, and any
other later value replaces the earlier one. All problems are reported together with their lines, and any problem
rejects the whole configuration. Higher layers add their own validation (backend options, amounts against the total)
through a `Check`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import reduce
from itertools import islice, takewhile

from pydantic import ValidationError

from netqos.koordinator.rules import parse_rules
from netqos.parsing.issues import InvalidConfiguration, Issue, Issues, Problem
from netqos.parsing.spellings import class_case_warnings, read_document
from netqos.parsing.yaml import Mark, Node, merge
from netqos.settings.convert import assemble, parse_nodeslo_format
from netqos.settings.locations import amount_locations
from netqos.settings.namespace_notices import (
    bypassed_shared_limits,
    hidden_entries,
    impossible_patterns,
    unused_weights,
)
from netqos.settings.notices import file_notices, hidden_pools
from netqos.settings.schema import Config
from netqos.settings.schema_errors import INVALID_KEY, issues_of
from netqos.settings.validation import check_tree, check_values
from netqos.settings.values import Settings

MAX_PROBLEMS = 100
"""The cap on reported problems of one kind. A file with more is probably not a netqos configuration."""

Check = Callable[[Settings], Iterable[Issue]]
"""Extra validation of parsed settings.

Each issue's path is a key of the file, such as `("backendOptions", "tc", "zap")` or `("backends", 1)`. A path that
the files lack is reported at its nearest ancestor.
"""


def parse_documents(documents: Sequence[tuple[str, str]], *, check: Check | None = None) -> Settings:
    """Parse (name, text) pairs into settings. Empty input gives the defaults.

    Raises `InvalidConfiguration` with every problem of every file. `check` runs even after other errors, with
    defaults in place of invalid values, so that one run reports everything. Its issues are dropped for keys that
    already have one.
    """
    names = [name for name, _ in documents]
    root, problems = _read(documents)
    settings, issues = settings_of(root, check=check)
    problems += [root.problem(issue) for issue in islice(issues, MAX_PROBLEMS)]
    if problems:
        raise InvalidConfiguration(problems, order=names)
    return settings


def parse_valid_parts(documents: Sequence[tuple[str, str]]) -> Settings:
    """Parse (name, text) pairs without raising: skip malformed files, and use defaults for invalid values."""
    root, _ = _read(documents)
    return assemble(_validate(root)[0])


def settings_of(root: Node, *, check: Check | None = None) -> tuple[Settings, list[Issue]]:
    """Return a tree's settings, with defaults in place of invalid values, and all issues."""
    valid, issues = _validate(root)
    issues += [*check_tree(root), *check_values(valid), *_check_trees(root)]
    issues = list(dict.fromkeys(_at_written_total(issue, root) for issue in issues))
    settings = assemble(valid)
    settings = replace(
        settings,
        places=amount_locations(root),
        notices=(
            *file_notices(root),
            *class_case_warnings(root),
            *impossible_patterns(settings, root),
            *hidden_pools(settings.pools, root),
            *hidden_entries(settings.namespaces or (), root),
            *unused_weights(settings, root),
            *bypassed_shared_limits(settings, root),
        ),
    )
    if check is not None:
        reported = {issue.path for issue in issues}
        issues += [issue for issue in check(settings) if issue.path not in reported]
    return settings, issues


def _at_written_total(issue: Issue, root: Node) -> Issue:
    """Move an issue about `tx` or `rx` to their `bandwidth` if that is one value, so that both issues become equal."""
    total = root.get(*issue.path[:-1]) if issue.path[-2:-1] == ("bandwidth",) else None
    is_single = total is not None and not isinstance(total.value, dict)
    return replace(issue, path=issue.path[:-1]) if is_single else issue


def _read(documents: Sequence[tuple[str, str]]) -> tuple[Node, list[Problem]]:
    """Merge the files into one tree, skipping those that cannot be parsed."""
    trees: list[Node] = []
    problems: list[Problem] = []
    for name, text in documents:
        node, document_problems = read_document(text, name)
        problems += islice(document_problems, MAX_PROBLEMS)
        if node is None or node.value is None:
            continue
        if isinstance(node.value, dict):
            trees.append(node)
        else:
            problems.append(_not_a_map(node.mark))
    start = documents[0][0] if documents else ""
    return reduce(merge, trees, Node(mark=Mark(start, 1, 1), value={})), problems


def _validate(root: Node) -> tuple[Config, list[Issue]]:
    """Validate a tree against the schema, using defaults in place of invalid values."""
    tree = root.plain()
    assert isinstance(tree, dict)
    try:
        return Config.model_validate(tree), []
    except ValidationError as error:
        issues = list(islice(issues_of(error, Config), MAX_PROBLEMS))
        return _without_invalid(tree, error), issues


def _without_invalid(tree: dict[str, object], error: ValidationError) -> Config:
    """Remove the invalid values and validate again. One invalid item removes its whole list."""
    for detail in error.errors(include_url=False):
        steps = takewhile(lambda step: isinstance(step, str) and step != INVALID_KEY, detail["loc"])
        *parents, last = map(str, steps)
        inner: dict[str, object] = tree
        for step in parents:
            child = inner.get(step)
            if not isinstance(child, dict):  # a string used as shorthand for a map
                last = step
                break
            inner = child
        inner.pop(last, None)
    return Config.model_validate(tree)


def _check_trees(root: Node) -> Iterator[Issue]:
    """Validate the parts that the schema leaves untyped: NodeSLO formats and rules."""
    issues = Issues()
    policy = root.get("policy")
    spec = policy.plain() if policy is not None else {}
    if isinstance(spec, dict):
        parse_nodeslo_format(spec, issues)
    yield from issues.collected()
    for index, workload in enumerate(root.items_at(("workloads",))):
        rules = workload.get("rules")
        tree = rules.plain() if rules is not None else {}
        if isinstance(tree, dict):
            for issue in parse_rules(tree).issues:
                yield replace(issue, path=("workloads", index, "rules", *issue.path))


def _not_a_map(mark: Mark) -> Problem:
    return Problem(
        file=mark.file,
        line=mark.line,
        column=mark.column,
        path="",
        message="the file is not a map; allowed: keys such as node: and policy:",
        hint="start with a key and a colon",
    )
