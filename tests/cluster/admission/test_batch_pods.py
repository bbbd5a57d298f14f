"""`policy.batchPods` beside a project's grants, defaults and quotas, on the real API server."""

import json

import pytest

from netqos.engine.pods.resolve import PodContext, resolve_pod
from netqos.kube.pods import parse_pod
from netqos.model.composed import LastGood
from netqos.model.inputs import NO_LIMITS
from netqos.settings.loader import parse_documents
from testbed.apiserver.kube import pods_path
from testbed.cluster import quotas
from testbed.cluster.objects import pod, template
from testbed.cluster.plane import NAMESPACE, PROJECTS
from testbed.permissions import L0_FOR_ALL
from testbed.waiting import wait_until
from tests.cluster.admission.calls import LEVEL, annotated, refusal_if_any

pytestmark = pytest.mark.timeout(300)

JOB = {"job-name": "backup"}
JOBS = {"matchExpressions": [{"key": "job-name", "operator": "Exists"}]}
NAMESPACES = [
    {"match": ["no-l0-*"], "levels": ["l1", "l2"]},
    {"match": ["only-l2-*"], "levels": ["l2"]},
    *L0_FOR_ALL,
]
CONFIG = json.dumps({"policy": {"batchPods": [JOBS], "namespaces": NAMESPACES}})
MARK = "controller.netqos.koordinator.sh/l2-not-granted"
BOTH = ["l1", "l2"]
REQUESTS = [{"name": "main", "image": "none", "resources": {"requests": {"cpu": "1m"}}}]


@pytest.fixture
def api(own_controllers, objects, tmp_path):
    config = tmp_path / "netqos.yaml"
    config.write_text(CONFIG)
    own_controllers.start(f"--config={config}", replicas=1, batch_pods=[JOBS])
    return objects.api


def on_node(stored):
    """Return the level that an agent gives a stored pod."""
    settings = parse_documents([("netqos.yaml", CONFIG)])
    context = PodContext(settings=settings, total_bps=NO_LIMITS, last_good=LastGood(), overrides={})
    return resolve_pod(parse_pod(stored, settings.batch_label_keys)[1].facts, context).level.level.name


def labelled(labels):
    return {"metadata": {"labels": labels}}


def reported(api, namespace, reason):
    events = api.get(f"/api/v1/namespaces/{namespace}/events", fieldSelector=f"reason={reason}")["items"]
    return {event["involvedObject"]["name"]: event["message"] for event in events}


def team_with(objects, hard, levels):
    team = quotas.tenant(objects, hard)
    grant(team, levels)
    return team


def grant(team, levels):
    team.api.patch(f"{PROJECTS}/{team.project}", {"spec": {"grants": {"levels": levels}}})
    probe = pod("probe", egress="1M", annotations={LEVEL: "l2"})
    wait_until(
        lambda: bool(refusal_if_any(team.api.create, team.pods, probe, dryRun="All")) != ("l2" in levels)
    )


def wait_charged(team, *, l1, l2):
    def charged():
        return [quotas.settled(team.api, team.ledger, f"{level}.egress") or "0" for level in ("l1", "l2")]

    quotas.becomes(
        lambda: (charged(), bool(team.api.get(team.ledger)["status"].get("reserved"))), ([l1, l2], False)
    )


def test_a_match_wins_over_the_projects_default_only_if_l2_is_granted(api, join):
    for project, level in (
        ({"levels": ["l1", "l2"]}, "L2"),
        ({"levels": ["l1", "l2"], "defaults": {"level": "l1"}}, "L2"),
        ({"levels": ["l1"]}, "L1"),
        ({"levels": ["l0", "l1"], "defaults": {"level": "l0"}}, "L0"),
    ):
        created = api.create(pods_path(join(**project)), pod("job", labels=JOB, containers=REQUESTS))
        assert on_node(created) == level, project
    # Without requests it would have been in L2 anyway.
    refusal = refusal_if_any(api.create, pods_path(join(levels=["l1"])), pod("job", labels=JOB))
    assert "a BestEffort pod that sets no level has level l2" in refusal


@pytest.mark.parametrize(
    ("prefix", "asked"),
    [
        ("no-l0", {"annotations": {LEVEL: "l0"}}),
        ("no-l0", {"labels": {"koordinator.sh/qosClass": "SYSTEM"}}),
        ("only-l2", {}),
    ],
)
def test_without_l2_a_match_changes_nothing_beside_a_forbidden_level(api, objects, prefix, asked):
    name = objects.unique(prefix)
    objects.project(name, levels=["l1"])
    path = pods_path(objects.namespace(name))
    for pod_name, labels in (("web", {}), ("job", JOB)):
        metadata = {**asked, "labels": asked.get("labels", {}) | labels}
        created = api.create(path, pod(pod_name, containers=REQUESTS, **metadata))
        assert on_node(created) == "L1", pod_name


def test_a_tenant_cannot_use_the_annotation_to_leave_l2(api, join):
    path = pods_path(join(levels=["l2"]))
    job = pod("job", labels=JOB, containers=REQUESTS)
    assert on_node(api.create(path, job)) == "L2"
    for target in ("job", "job/status"):
        assert "does not grant" in refusal_if_any(api.patch, f"{path}/{target}", annotated({MARK: "true"}))
    binding = {"metadata": {"name": "job", "annotations": {MARK: "true"}}, "target": {"name": "node"}}
    assert "may not change the annotation" in refusal_if_any(api.create, f"{path}/job/binding", binding)


def test_an_older_pod_gets_the_annotation_only_when_it_begins_to_match(api, objects):
    team = team_with(objects, {"l1.egress": "50M"}, BOTH)
    created = api.create(team.pods, pod("web", egress="50M", containers=REQUESTS))
    grant(team, ["l1"])
    path = f"{team.pods}/web"
    tolerations = [*created["spec"].get("tolerations", []), {"key": "a", "operator": "Exists"}]
    assert MARK not in api.patch(path, {"spec": {"tolerations": tolerations}})["metadata"]["annotations"]
    assert "does not grant" in refusal_if_any(api.patch, f"{path}/status", labelled(JOB))
    assert on_node(api.patch(path, labelled(JOB))) == "L1"
    grant(team, BOTH)
    assert on_node(api.patch(path, annotated({MARK: None}))) == "L2"


def test_a_pod_that_stops_matching_gets_the_projects_default(api, join):
    namespace = join(levels=["l0", "l2"], defaults={"level": "l0"})
    assert on_node(api.create(pods_path(namespace), pod("job", labels=JOB, containers=REQUESTS))) == "L2"
    assert on_node(api.patch(pods_path(namespace, "job"), labelled({"job-name": None}))) == "L0"


def test_no_way_of_labelling_a_running_pod_leaves_a_grant(api, objects):
    team = team_with(objects, {"l1.egress": "100M"}, ["l1"])
    api.create(team.pods, pod("web", egress="100M", containers=REQUESTS))
    path = f"{team.pods}/web"
    binding = {"metadata": {"name": "web", "labels": JOB}, "target": {"name": "node"}}
    assert "may not change the label job-name" in refusal_if_any(api.create, f"{path}/binding", binding)

    assert on_node(api.patch(f"{path}/status", labelled(JOB))) == "L1"
    assert "does not grant" in refusal_if_any(api.patch, f"{path}/status", annotated({MARK: None}))
    assert on_node(api.patch(f"{path}/status", annotated({MARK: "false"}))) == "L1"
    assert on_node(api.patch(path, annotated({MARK: None}))) == "L1"
    api.create(f"{path}/binding", binding)
    wait_charged(team, l1="100M", l2="0")
    second = pod("second", egress="1M", labels=JOB, containers=REQUESTS)
    assert "has no room" in refusal_if_any(api.create, team.pods, second)


def test_a_pod_that_matches_nothing_yet_cannot_lose_its_exemption(api, join):
    path = pods_path(join(levels=["l1"]))
    api.create(path, pod("web", containers=REQUESTS))
    assert "does not grant" in refusal_if_any(api.patch, f"{path}/web/status", annotated({MARK: None}))
    stored = api.patch(f"{path}/web", annotated({MARK: "false"}))
    stored["metadata"]["labels"] = JOB  # as if a later selector matched it
    assert on_node(stored) == "L1"


def test_a_removed_selector_is_reported_where_it_leaves_pods_without_a_grant(api, join, tmp_path):
    only_l2, both = join(levels=["l2"]), join(levels=BOTH)
    for namespace in (only_l2, both):
        api.create(pods_path(namespace), pod("job", labels=JOB, containers=REQUESTS))
    (tmp_path / "netqos.yaml").write_text("{}")
    wait_until(lambda: only_l2 in reported(api, "default", "PodLevelNotGranted"))
    messages = reported(api, "default", "PodLevelNotGranted")
    assert ("in l1" in messages[only_l2], both in messages) == (True, False)


def test_a_pod_whose_own_level_is_refused_is_reported_like_one_that_chooses_none(
    own_controllers, objects, tmp_path
):
    api = objects.api
    config = tmp_path / "netqos.yaml"
    config.write_text(json.dumps({"policy": {"namespaces": NAMESPACES}}))
    own_controllers.start(f"--config={config}", replicas=1)
    project = objects.unique("no-l0")
    objects.project(project, levels=BOTH)
    namespace = objects.namespace(project)
    labels = JOB | {"koordinator.sh/qosClass": "SYSTEM"}
    created = api.create(pods_path(namespace), pod("job", containers=REQUESTS, labels=labels))
    api.patch(f"{PROJECTS}/{project}", {"spec": {"grants": {"levels": ["l1"]}}})
    config.write_text(CONFIG)
    assert on_node(created) == "L2"
    wait_until(lambda: namespace in reported(api, "default", "BatchLevelNotGranted"), 60)


def test_a_label_moves_a_running_pods_charge_only_if_the_other_level_has_room(api, objects):
    team = team_with(objects, {"l1.egress": "100M", "l2.egress": "60M"}, ["l1", "l2"])
    for name in ("first", "second"):
        api.create(team.pods, pod(name, egress="50M", containers=REQUESTS))
    assert on_node(api.patch(f"{team.pods}/first", labelled(JOB))) == "L2"
    wait_charged(team, l1="50M", l2="50M")
    for path in ("second", "second/status"):
        assert "has no room" in refusal_if_any(api.patch, f"{team.pods}/{path}", labelled(JOB))
    api.create(team.pods, pod("third", egress="50M", containers=REQUESTS))
    assert "has no room" in refusal_if_any(api.patch, f"{team.pods}/first", labelled({"job-name": None}))


@pytest.mark.parametrize(
    ("levels", "charged", "level"),
    [
        (["l1", "l2"], {"l1": "0", "l2": "50M"}, "L2"),
        (["l2"], {"l1": "0", "l2": "50M"}, "L2"),
        (["l1"], {"l1": "50M", "l2": "0"}, "L1"),
    ],
)
def test_a_cronjob_is_charged_in_the_level_of_its_jobs_pods(api, objects, plane, *, levels, charged, level):
    team = team_with(objects, {"l1.egress": "50M", "l2.egress": "50M"}, levels)
    batch = f"/apis/batch/v1/namespaces/{team.namespace}"
    job = {"spec": {"template": template(egress="50M", containers=REQUESTS, restartPolicy="Never")}}
    spec = {"schedule": "0 0 29 2 *", "concurrencyPolicy": "Forbid", "jobTemplate": job}
    cron_job = api.create(f"{batch}/cronjobs", {"metadata": {"name": "backup"}, "spec": spec})
    wait_charged(team, **charged)
    assert "has no room" in refusal_if_any(
        api.create, f"{batch}/jobs", {"metadata": {"name": "other"}, **job}
    )

    # This is the Job that its controller, or `kubectl create job --from`, would create.
    owner = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "backup", "controller": True}
    owners = [{**owner, "uid": cron_job["metadata"]["uid"]}]
    api.create(f"{batch}/jobs", {"metadata": {"name": "backup-1", "ownerReferences": owners}, **job})
    plane.start_manager("job")
    wait_until(lambda: api.get(team.pods)["items"])
    assert [on_node(created) for created in api.get(team.pods)["items"]] == [level]
    wait_charged(team, **charged)


def test_a_withdrawn_grant_of_l2_moves_a_template_back_even_into_a_full_quota(api, objects):
    team = team_with(objects, {"l1.egress": "10M", "l2.egress": "50M"}, ["l1", "l2"])
    job = {"spec": {"template": template(egress="50M", containers=REQUESTS, restartPolicy="Never")}}
    api.create(f"/apis/batch/v1/namespaces/{team.namespace}/jobs", {"metadata": {"name": "backup"}, **job})
    wait_charged(team, l1="0", l2="50M")
    api.patch(f"{PROJECTS}/{team.project}", {"spec": {"grants": {"levels": ["l1"]}}})
    wait_charged(team, l1="50M", l2="0")


def test_a_new_selector_moves_only_the_running_pods_that_may_be_in_l2(own_controllers, objects, tmp_path):
    api = objects.api
    config = tmp_path / "netqos.yaml"
    config.write_text("{}")
    own_controllers.start(f"--config={config}", replicas=1)
    hard = {"l1.egress": "50M", "l2.egress": "50M"}
    without_l2, with_l2, older = (team_with(objects, hard, levels) for levels in (["l1"], BOTH, BOTH))
    job = pod("job", egress="50M", labels=JOB, containers=REQUESTS)
    created = [api.create(team.pods, job) for team in (without_l2, with_l2, older)]
    # This pod now lacks both the grant and the annotation, like one that 0.8.0 admitted.
    grant(older, ["l1"])

    config.write_text(CONFIG)
    wait_charged(with_l2, l1="0", l2="50M")
    wait_charged(older, l1="0", l2="50M")
    assert [on_node(stored) for stored in created] == ["L1", "L2", "L2"]
    wait_charged(without_l2, l1="50M", l2="0")
    tolerations = [*created[-1]["spec"].get("tolerations", []), {"key": "a", "operator": "Exists"}]
    assert on_node(api.patch(f"{older.pods}/job", {"spec": {"tolerations": tolerations}})) == "L2"

    wait_until(lambda: older.namespace in reported(api, "default", "BatchLevelNotGranted"))
    messages = reported(api, "default", "BatchLevelNotGranted")
    assert not {without_l2.namespace, with_l2.namespace} & messages.keys()
    assert f"-n {older.namespace} {MARK}=true" in messages[older.namespace]
    wait_until(lambda: reported(api, NAMESPACE, "WebhookOutdated"))
    assert on_node(api.patch(f"{older.pods}/job", annotated({MARK: "true"}))) == "L1"
    wait_charged(older, l1="50M", l2="0")


def test_a_selector_that_makes_a_deployment_need_a_limit_is_reported_and_named(
    own_controllers, objects, tmp_path
):
    api = objects.api
    config = tmp_path / "netqos.yaml"
    config.write_text("{}")
    own_controllers.start(f"--config={config}", replicas=1)
    teams = {}
    for name, levels, limit in (
        ("exempt", ["l1"], {}),
        ("limited", BOTH, {"egress": "1M"}),
        ("moved", BOTH, {}),
    ):
        teams[name] = team_with(objects, {"l2.egress": "1G"}, levels)
        spec = {
            "selector": {"matchLabels": JOB},
            "template": template(labels=JOB, containers=REQUESTS, **limit),
        }
        path = f"/apis/apps/v1/namespaces/{teams[name].namespace}/deployments"
        api.create(path, {"metadata": {"name": "export"}, "spec": spec})

    config.write_text(CONFIG)
    moved = teams["moved"]
    wait_until(lambda: moved.namespace in reported(api, "default", "DefaultLevelNeedsLimit"), 60)
    messages = reported(api, "default", "DefaultLevelNeedsLimit")
    assert not {teams["exempt"].namespace, teams["limited"].namespace} & messages.keys()
    assert "Deployment export" in messages[moved.namespace]
    refusal = refusal_if_any(api.create, moved.pods, pod("successor", labels=JOB, containers=REQUESTS))
    assert 'selector "job-name"' in refusal
    # A BestEffort pod is in L2 without the selector too.
    refusal = refusal_if_any(api.create, moved.pods, pod("idle", labels=JOB))
    assert ("has no egress limit" in refusal, "selector" in refusal) == (True, False)


def test_while_the_controller_is_down_only_a_change_of_the_match_is_refused(own_controllers, objects, join):
    api = objects.api
    selectors = [
        {"matchLabels": {"role": "backup"}},
        {
            "matchExpressions": [
                {"key": "job-name", "operator": "Exists"},
                {"key": "role", "operator": "NotIn", "values": ["primary", "replica"]},
                {"key": "urgent", "operator": "DoesNotExist"},
            ]
        },
    ]
    own_controllers.start(replicas=1, batch_pods=selectors)
    path = pods_path(join(levels=BOTH))
    for name, labels in (("database", {"role": "replica"}), ("job", JOB), ("plain", {})):
        api.create(path, pod(name, labels=labels, containers=REQUESTS))
    own_controllers.replicas[0].stop()

    def is_refused(name, labels):
        refusal = refusal_if_any(api.patch, f"{path}/{name}", labelled(labels), dryRun="All")
        assert not refusal or "failed calling webhook" in refusal
        return bool(refusal)

    passing = [
        ("database", {"role": "primary"}),
        ("database", {"role": None}),
        ("database", JOB),
        ("job", {"job-name": "other", "role": ""}),
        ("plain", {"urgent": "true"}),
    ]
    refused = [
        ("database", {"role": "backup"}),
        ("job", {"role": "primary"}),
        ("job", {"urgent": ""}),
        ("job", {"job-name": None}),
        ("plain", JOB),
    ]
    assert [change for change in passing + refused if is_refused(*change)] == refused
