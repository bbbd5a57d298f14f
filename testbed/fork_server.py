"""What the server of `testbed.forking` does once, so that no forked program has to."""

# ruff: noqa: F401 the imports are for the children

import gc

import pytest  # multiprocessing imports the main script in each child

import netqos.cli.daemon_command
import netqos.runtime.startup.modes
import netqos_ebpf.backend
import netqos_tc.backend
import netqos_terway.backend
import testbed.forking
from netqos.settings.loader import parse_documents
from testbed.environment import is_virtual_time

# Virtual time has no API server, and there each page makes a fork slower.
if not is_virtual_time():
    import kubernetes.client
    import kubernetes.config
    import uvloop

    import netqos.cli.commands.cleanup
    import netqos.cli.doctor.command
    import netqos.cluster.expander.server
    import netqos.cluster.manifests.command
    import netqos.cluster.runtime.replica

parse_documents([])  # pydantic builds its validators at their first use

# A collection in a child would write to, and so copy, every page that has an object.
gc.collect()
gc.freeze()
