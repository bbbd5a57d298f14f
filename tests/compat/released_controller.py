"""Install and run a released controller on a control plane of its own."""

import subprocess
import sys
from functools import partial

import yaml

from testbed.apiserver.crds import install_crd, is_served
from testbed.cluster.controllers import Replica
from testbed.cluster.plane import DOMAINS, POLICIES, PROJECTS, QUOTAS, Plane
from testbed.waiting import wait_until


class EmptyPlane(Plane):
    """A control plane of its own, because the test installs a release's CRDs and admission policies."""

    def install(self):
        install_crd(self.api)


class UpgradedReplica(Replica):
    """Runs the release that `env` selects, or else the working tree, at one address."""

    def run(self, env):
        command = self._command
        self._command = ["env", *(f"{name}={value}" for name, value in env.items()), *command]
        self.start()
        self._command = command
        self.wait_ready()


def install_release(plane, env, *flags):
    command = [sys.executable, "-m", "netqos.cluster", "manifests", *flags]
    printed = subprocess.run(command, env=env, capture_output=True, text=True, check=True).stdout
    plane.apply(yaml.load_all(printed, yaml.CSafeLoader))
    for path in (POLICIES, PROJECTS, QUOTAS, DOMAINS):
        wait_until(partial(is_served, plane.api, path))
