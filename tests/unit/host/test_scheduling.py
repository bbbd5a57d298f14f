"""Real-time scheduling, tested in a child process. A refusal must change nothing."""

from __future__ import annotations

import os
import subprocess
import sys

_PROGRAM = """
import os, threading, time
from netqos.host.scheduling import disable_realtime, enable_realtime
end = threading.Event()
def policies():
    return {os.sched_getscheduler(int(task)) for task in os.listdir("/proc/self/task")}
early = threading.Thread(target=end.wait); early.start()
problem = enable_realtime()
late = threading.Thread(target=end.wait); late.start()
ahead = policies()
disable_realtime()
print(repr((problem, ahead, policies())))
end.set()
"""


def test_all_threads_switch_policy_or_none_does() -> None:
    done = subprocess.run([sys.executable, "-c", _PROGRAM], capture_output=True, text=True, check=True)
    problem, ahead, back = eval(done.stdout)
    assert ahead == ({os.SCHED_OTHER} if problem else {os.SCHED_RR})
    assert back == {os.SCHED_OTHER}
