"""The pages of netqosctl report, opened in headless Chromium in a network namespace without any link."""

import html
import json
import math
import re
import subprocess
from dataclasses import replace

import pytest

from netqos.cli.ctl import main
from netqos.engine.control.rounds import Steering, Taken, decide
from netqos.engine.control.state import initial_state
from netqos.model.health import warning
from netqos.model.levels import PerLevel
from netqos.model.traffic import UnitSample
from tests.unit.cli.daemon import running
from tests.unit.engine.control.policies import LENDING
from tests.unit.engine.control.rounds import UNITS, written
from tests.unit.status import sample

pytestmark = [pytest.mark.kernel("tool:chromium")]

HOSTILE = (
    "<script>document.title='owned'</script>",
    '"><img src=x onerror=alert(1)></table><!--',
    "{{ 7*7 }} $\\frac{ &amp; " + "x" * 250,
    "\u202egnp\x1b[2J\x00",
)

# The page itself forbids scripts, so a second page inspects it in a frame.
INSPECTOR = """<iframe src="page.html" width="1100" height="800" onload="
const page = this.contentDocument, all = selector => [...page.querySelectorAll(selector)];
const rows = selector => all(selector + ' tr').map(row => [...row.cells].map(cell => cell.textContent));
document.querySelector('pre').textContent = JSON.stringify({
    title: page.title, text: page.body.innerText, tags: all('*').map(one => one.localName),
    charts: all('img').map(one => one.naturalWidth > 0), pods: rows('#pods'), levels: rows('.levels'),
    requests: this.contentWindow.performance.getEntriesByType('resource').length,
    fits: page.documentElement.scrollWidth <= page.documentElement.clientWidth});
"></iframe>"""


def opened(folder, *words):
    """Write a report and return what the browser made of it."""
    assert main(["report", str(folder / "page.html"), *words]) == 0
    (folder / "inspector.html").write_text(f"<pre></pre>{INSPECTOR}")
    options = ["--headless", "--no-sandbox", "--disable-gpu", "--allow-file-access-from-files", "--dump-dom"]
    command = ["unshare", "--net", "chromium", *options, f"--user-data-dir={folder}/profile"]
    done = subprocess.run(
        [*command, (folder / "inspector.html").as_uri()], capture_output=True, text=True, check=True
    )
    page = json.loads(html.unescape(re.search(r"<pre>(.*?)</pre>", done.stdout, re.DOTALL)[1]))
    assert (page["requests"], page["fits"], "script" in page["tags"]) == (0, True, False)
    return page


def test_hostile_names_stay_text(tmp_path):
    pods = tuple(
        replace(pod, namespace="", name=name, findings=(warning("w", name, name, hint=name),))
        for pod, name in zip(sample.PODS, HOSTILE, strict=True)
    )
    view = sample.view(node=f"</title>{HOSTILE[0]}", composition=sample.composition(sample.DESIRED, pods))
    with running(sample.SampleAgent(view)) as path:
        page = opened(tmp_path, "--socket", str(path))
    assert page["title"] == f"netqos report: </title>{HOSTILE[0]}"
    assert {row[0] for row in page["pods"][1:]} == {*HOSTILE[:3], r"\u202egnp\x1b[2J\x00"}
    assert (page["charts"], "12 packets bypassed the classes" in page["text"]) == ([True, True], True)


def ten_minutes():
    """Run the loop's own code on two devices at 50 ticks a second. L0 and L2 share a full link in swinging parts."""
    policies = dict.fromkeys(UNITS[:2], LENDING)
    steering, sent = Steering(states={unit: initial_state() for unit in policies}), [0, 0, 0]
    for number in range(30_001):
        share, tick_bytes = 0.6 + 0.2 * math.sin(number * math.tau / 1500), LENDING.total_bps / 8 * 0.02
        sent = [sent[0] + round(share * tick_bytes), 0, sent[2] + round((1 - share) * tick_bytes)]
        samples = tuple(
            UnitSample(unit=unit, taken_at_s=1000 + number * 0.02, level_bytes=PerLevel(*sent))
            for unit in policies
        )
        before, (steering, decisions) = steering, decide(steering, samples, policies)
        yield Taken(before=before, after=steering, samples=samples, policies=policies, decisions=decisions)


def test_a_ten_minute_recording_opens_offline_and_is_under_five_megabytes(tmp_path):
    (tmp_path / "loop.jsonl").write_text("\n".join(written(ten_minutes())) + "\n")
    page = opened(tmp_path, "--recording", str(tmp_path / "loop.jsonl"))
    assert (tmp_path / "page.html").stat().st_size < 5_000_000
    assert page["charts"] == [True, True]
    assert [row[:2] for row in page["levels"][1:4]] == [
        ["L0", "600 Mbit/s"],
        ["L1", "0 bit/s"],
        ["L2", "400 Mbit/s"],
    ]
    assert "10m of it in contention" in page["text"]
    assert "Unknown: a recording does not hold" in page["text"]


def test_a_simulation(tmp_path):
    (tmp_path / "s.yaml").write_text(
        "node: {bandwidth: {tx: 1G}}\npolicy: {enable: true}\nworkloads:\n"
        "  - {name: api, level: l1, egress: [greedy from=2s], limits: {egress: 400M}}\n"
        "  - {name: batch, level: l2, egress: [greedy]}\n"
    )
    page = opened(tmp_path, "--scenario", str(tmp_path / "s.yaml"))
    assert [(row[0], row[3]) for row in page["pods"][1:]] == [("batch", "-"), ("api", "400 Mbit/s")]
    assert (page["charts"], "a prediction, not a measurement" in page["text"]) == ([True], True)
