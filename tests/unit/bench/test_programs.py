import shutil

import pytest

from bench.harness.options import Options
from bench.programs.data import WrongBytes, require_same_files
from bench.programs.report import CASES, figures
from bench.programs.running import Run
from bench.programs.services import pgbench_delays


def test_a_case_is_chosen_by_its_clock():
    real = Options(cases=("real time",)).chosen(CASES)
    virtual = Options(cases=("virtual time",)).chosen(CASES)
    assert real + virtual == list(CASES)
    assert all("curl" in str(case) or "rsync" in str(case) for case in virtual)


@pytest.mark.parametrize(
    ("p50_ms", "p99_ms", "job_s", "missed"),
    [
        (4, 11, 4.4, []),
        (4, 11.1, 4.4, ["the service's p99"]),
        (4, 11, 4.5, ["the job's duration"]),
        (4.1, 11, 4.4, ["added to the service's p50"]),
    ],
)
def test_only_the_working_tree_is_judged_and_by_the_base(p50_ms, p99_ms, job_s, missed):
    (case,) = Options(cases=("real time, serial curl over 1 ms",)).chosen(CASES)
    unshaped, base, tree = case.shapers("abc")
    runs = {
        unshaped: [Run(alone_p50_ms=1, p50_ms=20, p95_ms=30, p99_ms=40, job_s=3)],
        base: [Run(alone_p50_ms=1, p50_ms=6, p95_ms=7, p99_ms=base_ms, job_s=4) for base_ms in (7, 8, 200)],
        tree: [Run(alone_p50_ms=1, p50_ms=p50_ms, p95_ms=p99_ms, p99_ms=p99_ms, job_s=job_s)],
    }
    misses = [figure.what for figure in figures(case, runs, "abc") if figure.is_met is False]
    assert misses == [f"{case}, {tree}: {what}" for what in missed]


@pytest.mark.parametrize(
    "damage",
    [
        lambda copy: (copy / "0").write_bytes(b"datA"),
        lambda copy: (copy / "0").unlink(),
        lambda copy: (copy / "1").touch(),
        shutil.rmtree,
    ],
    ids=["a wrong byte", "a missing file", "a further file", "no folder"],
)
def test_a_damaged_copy_fails_the_run(tmp_path, damage):
    source = tmp_path / "source"
    source.mkdir()
    (source / "0").write_bytes(b"data")
    copy = shutil.copytree(source, tmp_path / "copy")
    damage(copy)
    with pytest.raises(WrongBytes):
        require_same_files(source, copy)


def test_a_transaction_counts_from_when_it_was_due():
    delays = pgbench_delays("3 17 250000 0 1010 100000 40\n", boot_s=1000)
    assert delays.seconds == (0.25,)
    assert delays.sent_at_s == pytest.approx((9.85,))
