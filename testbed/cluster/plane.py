"""A real control plane with the CRDs, admission policies and RBAC, for tests, benchmarks and the demo."""

from __future__ import annotations

import contextlib
import signal
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from netqos.cluster.manifests.bundle import cluster_objects, hub_objects
from netqos.cluster.manifests.installation import PLURALS, Installation
from netqos.cluster.manifests.rbac import HUB_ROLE
from netqos.cluster.model.keys import GROUP, NAME, VERSION
from testbed.apiserver.client import Api, ApiError, Document
from testbed.apiserver.crds import install_crd, is_served
from testbed.apiserver.kube import BINDINGS
from testbed.apiserver.launch import end, start_program, write_kubeconfig
from testbed.apiserver.programs import find_programs
from testbed.apiserver.server import ApiServer
from testbed.cluster.kubelet import SimulatedKubelets
from testbed.conda.programs import program
from testbed.waiting import DEADLINE_S, wait_until

NAMESPACE = "netqos-system"
POLICIES, PROJECTS, QUOTAS, DOMAINS = (f"/apis/{GROUP}/{VERSION}/{plural}" for plural in PLURALS)
WORKLOAD_CONTROLLERS = ("deployment", "replicaset")

# Without a node controller, nothing would lift a new Node's not-ready taint.
_SERVER_FLAGS = ("--disable-admission-plugins=ServiceAccount,TaintNodesByCondition", "--profiling=false")
_CLIENT_FLAGS = ("--leader-elect=false", "--secure-port=0", "--kube-api-qps=500", "--kube-api-burst=500")


class Plane:
    """etcd and kube-apiserver; the scheduler, the controller manager and simulated kubelets start on request."""

    def __init__(self, folder: Path, *flags: str, audit: bool = False) -> None:
        """Prepare the servers in `folder`. `flags` go to kube-apiserver."""
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        flags = (*_SERVER_FLAGS, *flags)
        self.server = ApiServer(find_programs(), folder / "apiserver", flags=flags, audit=audit)
        self._programs: dict[str, subprocess.Popen[bytes]] = {}
        self._kubelets: SimulatedKubelets | None = None

    def __enter__(self) -> Plane:
        try:
            self.server.start()
            self.install()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.stop_components()
        self.server.close()

    @property
    def api(self) -> Api:
        """The administrator's client."""
        return self.server.admin

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig."""
        return self.server.access.kubeconfig

    def install(self) -> None:
        """Apply the shipped objects, except the webhook configurations, and the NodeSLO CRD."""
        self.apply([{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}])
        self.apply(
            document for document in cluster_objects(Installation()) if "Webhook" not in document["kind"]
        )
        install_crd(self.api)
        for path in (POLICIES, PROJECTS, QUOTAS, DOMAINS):
            wait_until(lambda path=path: is_served(self.api, path))

    def apply(self, documents: Iterable[Document]) -> None:
        for document in documents:
            self.api.apply(self.api.path_of(document), document)

    def find(self, path: str) -> Document | None:
        """Return an object, or None if it does not exist."""
        try:
            return self.api.get(path)
        except ApiError as problem:
            if problem.status != 404:
                raise
            return None

    def kubectl(
        self, *arguments: str, stdin: str = "", check: bool = True
    ) -> subprocess.CompletedProcess[str]:
        """Run kubectl as the administrator."""
        options = [f"--kubeconfig={self.kubeconfig}", f"--cache-dir={self.folder / 'kubectl'}"]
        command = [str(program("kubectl")), *options, *arguments]
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, check=False, timeout=DEADLINE_S
        )
        assert done.returncode == 0 or not check, done.stderr
        return done

    def account_kubeconfig(self, name: str, namespace: str = NAMESPACE, *, role: str = "") -> Path:
        """Write a ServiceAccount's kubeconfig. With `role`, first create the account and bind that ClusterRole."""
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        if role and not self.find(f"{accounts}/{name}"):
            self.api.create(accounts, {"metadata": {"name": name}})
            binding = {
                "metadata": {"name": f"{namespace}-{name}"},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
                "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": namespace}],
            }
            self.api.create(BINDINGS, binding)
        issued = self.api.create(f"{accounts}/{name}/token", {"spec": {"expirationSeconds": 86400}})
        path = self.folder / f"{namespace}-{name}.kubeconfig"
        return write_kubeconfig(path, self.api.url, self.api.ca_file, token=issued["status"]["token"])

    def controller_kubeconfig(self) -> Path:
        """Return credentials with the controller's shipped roles."""
        return self.account_kubeconfig(NAME)

    def hub_kubeconfig(self, cluster: str) -> Path:
        """Make this server a hub, and return a value for `--hub-kubeconfig` that has the shipped hub role."""
        self.apply(document for document in hub_objects() if document["metadata"]["name"] == HUB_ROLE)
        return self.account_kubeconfig(f"cluster-{cluster}", role=HUB_ROLE)

    def start_scheduler(self, *flags: str) -> None:
        """Start kube-scheduler with its default plugins. It takes a second or two to begin."""
        self._start("kube-scheduler", self.kubeconfig, flags)

    def start_manager(self, *controllers: str, flags: Sequence[str] = ()) -> None:
        """Start kube-controller-manager with these controllers, such as `job`, as an account of kube-system."""
        kubeconfig = self.account_kubeconfig("controller-manager", "kube-system", role="cluster-admin")
        names = ",".join(controllers or WORKLOAD_CONTROLLERS)
        self._start("kube-controller-manager", kubeconfig, [f"--controllers={names}", *flags])

    def start_kubelets(self) -> None:
        """Report bound pods as running and ready, and remove terminating ones."""
        self._kubelets = self._kubelets or SimulatedKubelets(self.api)

    def stop_components(self) -> None:
        """Stop the scheduler, the controller manager and the kubelets."""
        end(list(self._programs.values()), signal.SIGKILL)
        self._programs.clear()
        if self._kubelets is not None:
            self._kubelets.stop()
            self._kubelets = None

    def _start(self, name: str, kubeconfig: Path, flags: Sequence[str]) -> None:
        with contextlib.suppress(KeyError):
            end([self._programs.pop(name)], signal.SIGKILL)
        command = [str(program(name)), f"--kubeconfig={kubeconfig}", *_CLIENT_FLAGS, *flags]
        self._programs[name] = start_program(command, self.folder / f"{name}.log")
