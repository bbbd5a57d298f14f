"""kubectl netqos recommend, with a real Prometheus that holds a week of samples and a real control plane."""

import json
import os
import subprocess

import pytest

from netqos.cli.kubectl.access.client import Kubectl
from netqos.cli.kubectl.commands.recommend import usage
from netqos.cli.kubectl.commands.recommend.prometheus import Prometheus
from netqos.cli.kubectl.commands.recommend.usage import read_usage
from netqos.cli.kubectl.main import main
from netqos.cluster.model.resources import CRON_JOBS, QUOTAS
from netqos.model.levels import Direction
from testbed import debian
from testbed.apiserver.kube import pods_path
from testbed.backfill import DAY_S, backfilled
from testbed.cluster.objects import deployment, deployments_path, pod, template
from testbed.conda.programs import program
from testbed.faults.certificates import make_certificate
from testbed.waiting import wait_until
from tests.apiserver.fixtures import needed
from tests.monitoring.gateway import gateway

pytestmark = pytest.mark.timeout(240)

M = 1_000_000
HOSTILE = 'x"} or vector(1) #\n$(touch owned)\\'


def steady(bps):
    return lambda _age_s: bps


def nightly_peak(age_s):
    return 20 * M if age_s % DAY_S < 1800 else 4 * M


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    prometheus = needed("Prometheus", lambda: debian.program("prometheus"))
    with backfilled(prometheus, tmp_path_factory.mktemp("prometheus"), scrape_s=60) as started:
        yield started


@pytest.fixture
def recommend(plane, history, *, capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", f"{program('kubectl').parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path))
    monkeypatch.setenv("no_proxy", "127.0.0.1")

    def run(*arguments, prometheus=history.url):
        flags = [f"--kubeconfig={plane.kubeconfig}", "--request-timeout=90s"]
        code = main(
            ["recommend", *flags, *([f"--prometheus={prometheus}"] if prometheus else []), *arguments]
        )
        out, err = capsys.readouterr()
        return code, out, " ".join(err.split())

    return run


def create_shop(objects, history):
    """Create workloads under the quota `measured`, and their past. Return the namespace."""
    objects.quota("measured", {"egress": "2G"})
    objects.project("measured", quotas=["measured"], defaults={"egress": "50M"})
    shop, api = objects.namespace("measured"), objects.api
    for body in (
        deployment("web", 4, egress="100M"),  # charged for 5 pods
        deployment("capped", 1, egress="10M"),  # this and the following for 2
        deployment("once-capped", 1, egress="100M"),
        deployment("new", 1, egress="100M"),
        deployment("json", 1, annotations={"koordinator.sh/networkQOS": '{"egressLimit": "100M"}'}),
    ):
        api.create(deployments_path(shop), body)
    job = {"spec": {"template": template(restartPolicy="Never")}}
    cron = {"metadata": {"name": "report"}, "spec": {"schedule": "0 0 1 1 *", "jobTemplate": job}}
    api.create(CRON_JOBS.path(namespace=shop), cron)
    api.create(pods_path(shop), pod("bare", annotations={"kubernetes.io/egress-bandwidth": "30M"}))
    custom = pod("custom", egress="30M")
    owner = {
        "apiVersion": "example.org/v1",
        "kind": "Custom",
        "name": HOSTILE,
        "uid": "1",
        "controller": True,
    }
    custom["metadata"]["ownerReferences"] = [owner]
    api.create(pods_path(shop), custom)

    def ran(name, kind, owner, egress, *, ingress=None, **more):
        history.pod(shop, name, (kind, owner), egress=egress, ingress=ingress, **more)

    ran("web-old", "Deployment", "web", nightly_peak, ingress=steady(2 * M), days=(7, 0.25))
    ran("web-brief", "Deployment", "web", steady(15 * M), days=(0.3, 0.25))
    ran("web-new", "Deployment", "web", steady(M), days=(0.25, None), limit=("override", 900 * M))
    ran("capped-1", "Deployment", "capped", steady(10 * M), throttled=steady(1))
    ran("once-1", "Deployment", "once-capped", steady(M), throttled=lambda age_s: 9000 < age_s <= 9060)
    ran("new-1", "Deployment", "new", steady(M), days=(0.5, None))
    ran("json-1", "Deployment", "json", steady(2 * M))
    ran("gone-1", "Deployment", "gone", steady(M), days=(7, 3))
    for day in (2, 4, 6):
        ran(f"report-{day}", "Job", f"report-2990000{day}", steady(day * M), days=(day, day - 0.5))
    ran("bare", "Pod", "bare", steady(4 * M))
    ran("custom", "Custom", HOSTILE, steady(4 * M))
    return shop


def test_a_week_of_use_gives_limits_and_commands_that_apply_them(
    recommend, objects, *, controllers, history, tmp_path
):
    shop = create_shop(objects, history)
    code, out, err = recommend("-n", shop, "-o", "json")
    assert (code, err) == (0, "")
    answer = json.loads(out)
    workloads = {workload["name"]: workload for workload in answer["workloads"]}
    keys = ("limit_bps", "suggested_bps", "advice", "throttled")
    assert {name: tuple(workload["egress"][key] for key in keys) for name, workload in workloads.items()} == {
        "web": (100 * M, 24 * M, "lower", False),
        "capped": (10 * M, 15 * M, "raise", True),
        "once-capped": (100 * M, 100 * M, "keep", True),
        "new": (100 * M, None, "too little data", False),
        "json": (100 * M, 3 * M, "lower", False),
        "report": (50 * M, 9 * M, "lower", False),
        "bare": (30 * M, 6 * M, "lower", False),
        HOSTILE: (30 * M, 6 * M, "lower", False),
    }
    web = workloads["web"]
    assert (web["egress"]["p95_bps"], web["egress"]["peak_bps"]) == (4 * M, 20 * M)
    assert (web["ingress"]["suggested_bps"], web["ingress"]["advice"]) == (3 * M, "set")
    assert workloads["capped"]["ingress"]["advice"] == "too little data"
    freed_mbps = 5 * 76 - 2 * 5 + 2 * 97 + 41 + 24 + 24
    assert answer["quotas"] == [
        {"name": "measured", "project": "(shared)", "freed_bps": {"egress": freed_mbps * M}}
    ]

    out = recommend("-n", shop, "--window=1w")[1]
    rows = [" ".join(line.split()) for line in out.splitlines()]
    assert "deployment/capped egress 10M 10M - 10M 15M raise *" in rows
    assert f"quota measured: frees {freed_mbps}M of egress" in rows
    assert "$(touch owned)" in out  # in a pipe, a long name stays whole

    def used():
        return objects.api.get(QUOTAS.path("measured")).get("status", {}).get("total", {}).get("egress")

    script = recommend("-n", shop, "-o", "patch")[1]
    wait_until(lambda: used() == "1230M")
    assert [line.split()[0] for line in script.splitlines()].count("#") == 2
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True, capture_output=True)
    assert not (tmp_path / "owned").exists()
    wait_until(lambda: used() == f"{1230 - (freed_mbps - 2 * 97 - 24)}M")  # all but the two comments
    assert (
        objects.api.get(f"{pods_path(shop)}/bare")["metadata"]["annotations"][
            "kubernetes.io/egress-bandwidth"
        ]
        == "6M"
    )
    assert "kubectl" not in recommend("-n", shop, "-o", "patch")[1]


def test_a_rate_that_something_else_held_down_gives_no_advice(recommend, objects, history):
    shop, always = objects.namespace(), steady(1)
    kept, lowered = ("keep", 100 * M), ("lower", 7.5 * M)
    cases = {
        "shared": (5, {"limit": steady(0), "shared-limit": always}, kept),
        "packets": (5, {"packet-rate": always}, kept),
        "level": (5, {"level": lambda age_s: 600 < age_s <= 720}, kept),
        "near-its-limit": (80, {"limit": steady(0), "shared-limit": always}, kept),
        "also-at-its-limit": (80, {"limit": steady(0.5), "level": steady(0.5)}, ("raise", 120 * M)),
        "a-moment": (5, {"level": lambda age_s: 0.1 * (600 < age_s <= 660)}, lowered),
        "before-the-window": (5, {"shared-limit": lambda age_s: age_s > 4000}, lowered),
        "older-agent": (5, None, lowered),
    }
    for name, (mbps, held, _) in cases.items():
        objects.api.create(deployments_path(shop), deployment(name, 0, egress="100M"))
        history.pod(shop, name, ("Deployment", name), egress=steady(mbps * M), held=held, days=(0.1, None))
    workloads = json.loads(recommend("-n", shop, "--window=1h", "-o", "json")[1])["workloads"]
    egress = {workload["name"]: workload["egress"] for workload in workloads}
    assert {
        name: (recommendation["advice"], recommendation["suggested_bps"])
        for name, recommendation in egress.items()
    } == {name: expected for name, (_, _, expected) in cases.items()}
    _, script, notes = recommend("-n", shop, "--window=1h", "-o", "patch")
    assert len(script.splitlines()) == 4
    for name, cause in (("shared", "shared limit"), ("packets", "packet rate"), ("level", "level")):
        assert cause in egress[name]["reason"]
        assert egress[name]["reason"] in notes


def add_service(objects, history, namespace, name, *, annotations=None, **more):
    """Add an L1 service that sends 4 MB every 20 s, and receives only the acknowledgements."""
    objects.api.create(deployments_path(namespace), deployment(name, 0, annotations=annotations))
    rates = {"egress": steady(1.7 * M), "ingress": steady(20_000)}
    history.pod(namespace, name, ("Deployment", name), level="L1", **rates, **more)


def test_a_service_keeps_its_bursts_and_withheld_advice_is_explained(recommend, objects, history):
    shop = objects.namespace()
    add_service(objects, history, shop, "bursty", burst=30 * M, mode="observe")
    add_service(objects, history, shop, "old-agent")
    add_service(objects, history, shop, "young", burst=30 * M, mode="enforce", days=(40 / 1440, None))

    def egress(*flags):
        workloads = json.loads(recommend("-n", shop, "-o", "json", *flags)[1])["workloads"]
        return {entry["name"]: (entry["mode"], entry["egress"]["suggested_bps"]) for entry in workloads}

    assert egress() == {
        "bursty": ("observe", 36 * M),
        "old-agent": ("enforce", None),
        "young": ("enforce", None),
    }
    _, script, notes = recommend("-n", shop, "-o", "patch")
    [command] = script.splitlines()
    assert '{"koordinator.sh/egress-bandwidth":"36M","netqos.koordinator.sh/egress-burst":"4.5M"}' in command
    for word in ("observe mode", "netqos_pod_peak_bits_per_second", "--window=30m"):
        assert word in notes
    assert egress("--window=30m")["young"] == ("enforce", 36 * M)
    assert recommend("-n", shop, "-o", "wide")[1].splitlines()[1].endswith("observe")


def test_a_larger_burst_stays_and_a_limit_of_the_cni_says_what_it_may_cost(recommend, objects, history):
    shop = objects.namespace()
    for name, annotations in (
        ("large", {"netqos.koordinator.sh/egress-burst": "9M", "koordinator.sh/egress-bandwidth": "100M"}),
        ("cni", {"kubernetes.io/egress-bandwidth": "100M"}),
        ("no-limit-yet", {"netqos.koordinator.sh/egress-burst": "9M"}),
    ):
        add_service(objects, history, shop, name, annotations=annotations, burst=30 * M, days=(0.1, None))
    _, script, notes = recommend("-n", shop, "--window=1h", "-o", "patch")
    assert ["egress-burst" in line for line in script.splitlines()] == [True, False, False]
    assert "deployment/cni egress: a CNI that enforces this limit ignores the burst" in notes
    assert "lower, burst 4.5 MB" in recommend("-n", shop, "--window=1h")[1]


def test_a_matcher_selects_one_cluster_of_a_shared_prometheus(recommend, objects, history):
    shop = objects.namespace()
    objects.api.create(deployments_path(shop), deployment("web", 0))
    for cluster, bps, mode in (("prod", 2 * M, "enforce"), ("staging", 40 * M, "observe")):
        owner = "Deployment", "web"
        history.pod(shop, "web", owner, egress=steady(bps), days=(0.1, None), mode=mode, cluster=cluster)

    def measured(*matchers):
        flags = [f"--prometheus-match={matcher}" for matcher in matchers]
        [workload] = json.loads(recommend("-n", shop, "--window=1h", "-o", "json", *flags)[1])["workloads"]
        return workload["mode"], workload["egress"]["peak_bps"]

    assert measured("cluster=prod") == measured('cluster!="staging"', r'job=~"net\\w+"') == ("enforce", 2 * M)
    assert measured("cluster=staging") == ("observe", 40 * M)
    code, _, err = recommend("-n", shop, "--prometheus-match=cluster=x} or vector(1) #\\")
    assert (code, "--prometheus-match" in err) == (4, True)


def test_all_namespaces_leaves_out_the_system_and_the_agents(recommend, objects, history):
    shop, own = objects.namespace(), objects.namespace()
    for namespace in (shop, own, "kube-system"):
        add_service(objects, history, namespace, "helper", days=(0.1, None))

    def namespaces(*flags):
        out = recommend(*flags, f"--agent-namespace={own}", "--window=1h", "-o", "json")[1]
        return [entry["namespace"] for entry in json.loads(out)["workloads"] if entry["name"] == "helper"]

    assert (namespaces("-A"), namespaces("-n", "kube-system")) == ([shop], ["kube-system"])


def test_a_managed_prometheus_with_credentials_and_exported_labels(recommend, objects, history, tmp_path):
    shop, certificate, token = objects.namespace(), make_certificate(tmp_path), tmp_path / "token"
    add_service(objects, history, shop, "managed", burst=30 * M, mode="observe", is_exported=True)
    token.write_text("s3cret\n")
    ca = f"--prometheus-ca-file={certificate.certificate}"
    flags = ["-n", shop, f"--prometheus-token-file={token}", "--prometheus-header=X-Scope-OrgID: shop"]
    with gateway(
        history.port, certificate, {"Authorization": "Bearer s3cret", "X-Scope-OrgID": "shop"}
    ) as url:
        [workload] = json.loads(recommend(*flags, ca, "-o", "json", prometheus=url)[1])["workloads"]
        assert (workload["mode"], workload["egress"]["suggested_bps"]) == ("observe", 36 * M)
        assert "--prometheus-ca-file" in recommend(*flags, prometheus=url)[2]
        assert "--prometheus-token-file" in recommend(ca, prometheus=url)[2]
        assert (
            "401" in recommend(*flags, ca, prometheus=f"{url}/moved")[2]
        )  # no credentials follow a redirect
        assert "PEM" in recommend(f"--prometheus-ca-file={token}", prometheus=url)[2]
        token.write_text("Bearer s3cret")
        err = recommend(*flags, ca, prometheus=url)[2]
        assert ("no bearer token" in err, "s3cret" in err) == (True, False)


def test_a_missing_service_and_one_without_endpoints_are_explained(recommend, objects):
    """tests/node/test_kubectl.py queries a Service that has an endpoint, which cannot be on loopback."""
    namespace = objects.namespace()
    assert recommend(prometheus=None)[0] == 4
    spec = {"clusterIP": "None", "ports": [{"port": 9090}]}
    for kind, more in (("services", {"spec": spec}), ("endpoints", {})):
        objects.create(f"/api/v1/namespaces/{namespace}/{kind}", {"metadata": {"name": "metrics"}, **more})
    assert "no endpoints available" in recommend(prometheus=f"{namespace}/metrics:9090")[2]


def test_batches_give_the_same_use_and_the_window_bounds_it(history, monkeypatch):
    def spikes(age_s):
        return 90 * M if age_s > DAY_S + 600 else 9 * M if DAY_S - 2100 < age_s < DAY_S - 1200 else M

    monkeypatch.setenv("no_proxy", "127.0.0.1")
    for number in range(6):
        history.pod("batched", f"p{number}", ("Job", f"j{number % 2}"), egress=spikes, days=(2, None))
    prometheus = Prometheus(Kubectl(flags=(), agent_namespace="", timeout_s=60), history.url)
    monkeypatch.setattr(usage, "BATCH_RATES", 1)
    uses = [
        use_by_direction[Direction.TX]
        for use_by_direction in read_usage(prometheus, "batched", DAY_S).values()
    ]
    use_summaries = [(len(use.pods), use.p95_bps, use.peak_bps, use.observed_s(DAY_S)) for use in uses]
    assert use_summaries == [(3, M, 9 * M, DAY_S)] * 2


def test_a_namespace_stays_text_in_promql(history, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    history.pod(HOSTILE, "odd", ("Pod", "odd"), egress=steady(M), days=(0.1, None))
    prometheus = Prometheus(Kubectl(flags=(), agent_namespace="", timeout_s=60), history.url)
    assert list(read_usage(prometheus, HOSTILE, 3600)) == [(HOSTILE, "Pod", "odd")]


def test_missing_metrics_and_a_wrong_url_are_explained_without_the_password(recommend, history):
    code, _, err = recommend("-n", "default")
    assert (code, "netqos_pod_owner_info" in err) == (4, True)
    code, _, err = recommend(prometheus=history.url.replace("//", "//me:secret@") + "/wrong")
    assert (code, "404" in err, "secret" in err) == (1, True, False)


@pytest.mark.parametrize(
    "flag",
    [
        "--window=7",
        "--window=99d",
        "--prometheus=localhost:9090",
        "--prometheus=a/b/c",
        "--prometheus-match=prod",
        "--prometheus-match=cluster!='staging'",
        "--prometheus-match=cluster=prod,region=eu",
        "--prometheus-header=no colon",
        "--prometheus-header=A: b\nC: d",
        "--prometheus-token-file=needs-a-url",
        "--prometheus-ca-file=needs-https",
    ],
)
def test_bad_arguments_are_usage_errors(flag):
    with pytest.raises(SystemExit, match="2"):
        main(["recommend", flag])
