"""A failed test with real processes runs again, and no such rerun is silent."""

import pytest

from tests.packaging.suites import run_module, run_suite

pytestmark = pytest.mark.extended

SUITE = """
import pathlib, pytest

def test_healthy():
    assert pathlib.Path("pytest.ini").exists()

@pytest.mark.xdist_group("group")
@pytest.mark.parametrize("number", range({tests}))
{marker}
def test_scripted(number):
    earlier = len(list(pathlib.Path().glob(f"try-{{number}}-*")))
    pathlib.Path(f"try-{{number}}-{{earlier}}").touch()
    outcome = {outcomes!r}.split()[earlier]
    if outcome != "pass":
        getattr(pytest, outcome)(f"in try {{earlier + 1}}")
"""


def run(folder, outcomes, *arguments, tests=1, marker="@pytest.mark.real_processes"):
    """Run tests whose tries have these outcomes. Return the result and the number of tries."""
    source = SUITE.format(outcomes=outcomes, tests=tests, marker=marker)
    return run_suite(folder, source, "--rerun", *arguments), len(list(folder.glob("try-*")))


@pytest.mark.parametrize("arguments", [(), ("-n", "1", "--dist", "loadgroup")], ids=["alone", "worker"])
def test_a_test_that_fails_once_is_printed_as_flaky_with_its_failure(tmp_path, arguments):
    result, tries = run(tmp_path, "fail pass pass", *arguments)
    assert (result.returncode, tries) == (0, 3)
    assert "in try 1" in result.stdout.partition("\nFLAKY test_sample.py::test_scripted[0] ")[2]
    closing = run_module(tmp_path, "tests.tally")
    assert closing.returncode == 0
    assert "FLAKY" in closing.stdout


@pytest.mark.parametrize("outcomes", ["fail fail fail", "fail pass fail", "fail skip skip"])
def test_a_test_that_does_not_pass_both_reruns_fails_the_run(tmp_path, outcomes):
    result, _ = run(tmp_path, outcomes)
    assert result.returncode == 1
    assert "FLAKY" not in result.stdout
    assert run_module(tmp_path, "tests.tally").returncode == 1


def test_a_unit_test_gets_no_second_try(tmp_path):
    result, tries = run(tmp_path, "fail pass pass", marker="")
    assert (result.returncode, tries) == (1, 1)


def test_four_failures_fail_a_stage_without_reruns(tmp_path):
    result, tries = run(tmp_path, "fail pass pass", tests=4)
    assert (result.returncode, tries) == (1, 4)


@pytest.mark.parametrize(("stages", "exit_code"), [(3, 0), (4, 1)])
def test_flaky_tests_add_up_over_the_stages(tmp_path, stages, exit_code):
    (tmp_path / "tally").write_text("passed 9\nflaky 1\n" * stages)
    assert run_module(tmp_path, "tests.tally").returncode == exit_code


def test_the_last_lines_say_what_did_not_run(tmp_path):
    run(tmp_path, "skip", tests=2)
    closing = run_module(tmp_path, "tests.tally")
    assert closing.stdout.splitlines() == ["dev: 2 not run: in try 1", "1 passed, 0 failed, 2 skipped"]
