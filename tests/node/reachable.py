"""A node whose API server reaches its kubelet and pods, so that `kubectl exec` and `logs` work."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from netqos.rig.namespaces import scratch_folder
from netqos.rig.processes import run_tool
from tests.environment import ROOT
from tests.node.programs import NodePrograms
from tests.node.realnode import RealNode
from tests.node.service_proxy import apiserver_flags


@contextmanager
def reachable_node(programs: NodePrograms) -> Iterator[RealNode]:
    """Start a node with service accounts, whose kubelet trusts a client certificate of the API server."""
    with ExitStack() as stack:
        folder = stack.enter_context(scratch_folder("reachable"))
        socket, certificate, key = folder / "proxy.sock", folder / "client.crt", folder / "client.key"
        request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1"]
        subject = "/O=system:masters/CN=kube-apiserver"
        run_tool([*request, "-subj", subject, "-out", str(certificate), "-keyout", str(key)])
        flags = [
            *apiserver_flags(socket),
            "--kubelet-preferred-address-types=InternalIP",
            f"--kubelet-client-certificate={certificate}",
            f"--kubelet-client-key={key}",
        ]
        node = stack.enter_context(RealNode(programs, accounts=True, flags=flags))
        command = ["env", f"--chdir={ROOT}", sys.executable, "-m", "tests.node.service_proxy", str(socket)]
        proxy = stack.enter_context(node.node.popen(command))
        stack.callback(proxy.kill)
        file = node.machine.folder / "kubelet.json"
        configuration = json.loads(file.read_text(encoding="utf-8"))
        configuration["authentication"]["x509"] = {"clientCAFile": str(certificate)}
        file.write_text(json.dumps(configuration), encoding="utf-8")
        node.kubelet.restart()
        yield node
