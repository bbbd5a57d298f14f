"""A killed keeper's children must not outlive the cleanup."""

import subprocess

from testbed.node.keeper import kill_children


def test_a_child_without_a_parent_death_signal_is_killed():
    command = ["sh", "-c", "sleep 30 & exit 0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as keeper:
        keeper.wait()
        kill_children(keeper.pid)
        assert keeper.communicate(timeout=10) == (b"", None)  # the child holds the pipe open while it lives
