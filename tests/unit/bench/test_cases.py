import pytest

from bench import __main__ as bench
from bench.compare import command, edge
from bench.harness.options import Options
from netqos.errors import Rejected, Unsupported

CASES = ("tc, margin 2%", "tc, margin 5%", "ebpf, margin 2%")


@pytest.mark.parametrize(
    ("patterns", "expected"),
    [((), CASES), (("tc",), CASES[:2]), (("tc*5%", "ebpf"), CASES[1:])],
)
def test_patterns_select_cases(patterns, expected):
    assert Options(cases=patterns).chosen(CASES) == list(expected)


def test_a_pattern_without_a_match_lists_the_cases():
    with pytest.raises(Rejected, match=r"no case matches 'htb'.*tc, margin 2%; tc, margin 5%"):
        Options(cases=("htb",)).chosen(CASES)


def test_a_benchmark_without_cases_rejects_the_option(capsys):
    with pytest.raises(SystemExit, match="2"):
        bench.main(["bbr", "repair", "--case", "tc"])
    assert "--case does not apply to repair" in capsys.readouterr().err


def test_a_case_that_cannot_run_is_skipped_unless_it_is_named(monkeypatch, capsys):
    monkeypatch.setattr(edge, "lack", lambda case: None if case == "macvlan" else "no root")
    assert command._cases([]) == ("levels", "macvlan")
    assert "skipping the case host-limit: no root" in capsys.readouterr().err
    with pytest.raises(Unsupported, match="case host-limit: no root"):
        command._cases(["host-limit"])
