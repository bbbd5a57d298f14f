"""The GitHub workflows, as far as they can be checked without GitHub."""

import re
import subprocess

import yaml

from testbed.environment import ROOT

WORKFLOWS = sorted((ROOT / ".github" / "workflows").iterdir())


def test_actionlint_accepts_the_workflows(upstream_programs):
    command = [upstream_programs["actionlint"], *WORKFLOWS]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, "")


def test_the_workflows_call_only_commands_that_dev_has():
    usage = subprocess.check_output([ROOT / "dev", "help"], text=True)
    called = {name for path in WORKFLOWS for name in re.findall(r"\./dev ([a-z-]+)", path.read_text())}
    assert {"release", "docs"} <= called <= set(re.findall(r"^  ([a-z-]+)", usage, re.MULTILINE))


def commands_before(workflow, job):
    """Return the commands of a job and of the jobs that it waits for or calls, once for each entry of a matrix."""
    jobs = yaml.safe_load((ROOT / workflow).read_text())["jobs"]
    commands = []
    for name in [job] if job else jobs:
        for needed in jobs[name].get("needs", ()):
            commands += commands_before(workflow, needed)
        if called := jobs[name].get("uses"):
            commands += commands_before(called, None)
        stages = jobs[name].get("strategy", {}).get("matrix", {}).get("stage", [""])
        steps = [step["run"] for step in jobs[name].get("steps", ()) if "run" in step]
        commands += [step.replace("${{ matrix.stage }}", stage) for stage in stages for step in steps]
    return commands


def test_a_release_waits_for_every_stage():
    script = "\n".join(commands_before(".github/workflows/release.yaml", "publish"))
    script = script.replace(".ci/run", (ROOT / ".ci/run").read_text())
    ran = " ".join(re.findall(r"\./dev test --extended ([a-z0-9 -]+)", script)).split()
    (stages,) = re.findall(r"^extended_stages=\((.*)\)", (ROOT / "dev").read_text(), re.MULTILINE)
    assert sorted(ran) == sorted(["default", *stages.split()])


def test_every_job_that_tests_prepares_its_runner():
    jobs = [job for path in WORKFLOWS for job in yaml.safe_load(path.read_text())["jobs"].values()]
    scripts = ["\n".join(step.get("run", "") for step in job.get("steps", ())) for job in jobs]
    testing = [script for script in scripts if re.search(r"\.ci/run|\./dev (test|\$)", script)]
    assert len(testing) == 3
    assert all(".ci/prepare-runner\n.ci/in-debian" in script for script in testing)


def test_each_change_is_tested_with_the_kernel_for_virtual_time():
    jobs = yaml.safe_load((ROOT / ".github/workflows/change.yaml").read_text())["jobs"]
    steps = [*jobs["kernel"]["steps"], *jobs["gate"]["steps"]]
    saved, restored = (step["with"] for step in steps if step.get("uses", "").startswith("actions/cache"))
    assert saved.items() <= restored.items()
    assert f"--volume {saved['path']}:/root/.cache/netqos/uml" in (ROOT / ".ci/in-debian").read_text()
    assert "./dev vm --virtual-time" in commands_before(".github/workflows/change.yaml", "gate")[0]
