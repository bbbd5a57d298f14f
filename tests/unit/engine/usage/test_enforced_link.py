"""When the link of an enforcing node is full, and who is named for it."""

import pytest

from netqos.engine.usage.enforced_link import Carried, judge
from netqos.engine.usage.full_time import HOST, User, main_users
from netqos.engine.usage.record import Use
from netqos.model.desired import NOTHING
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level
from tests.unit.status.sample import CRUNCH, DESIRED, WEB

PERCENT = DESIRED.directions.rx.total_bps // 100
JOB = User("batch", Level.L2)


def second(percent, uses, **rates):
    carried = Carried(1, {DESIRED.uplinks[0].index: percent * PERCENT // 8}, uses, **rates)
    return judge(DESIRED, Direction.RX, carried)


@pytest.mark.parametrize(("used", "headroom", "full_s"), [(91, 0, 1), (85, 0, 0), (80, 15, 1), (50, 15, 0)])
def test_headroom_counts_as_used(used, headroom, full_s):
    assert second(used, {}, headroom_bps=headroom * PERCENT).full_s == full_s


@pytest.mark.parametrize(
    ("uses", "l0", "users"),
    [
        ({CRUNCH: Use(Level.L2, 70 * PERCENT)}, 0, {JOB: 1}),
        ({CRUNCH: Use(Level.L2, 20 * PERCENT)}, 80, {User(HOST, Level.L0): 0.8, JOB: 0.2}),
        ({CRUNCH: Use(Level.L0, 100 * PERCENT)}, 100, {User("batch", Level.L0): 1}),
        ({DOWNLOADS_UID: Use(Level.L2, 100 * PERCENT)}, 0, {User(HOST, Level.L2): 1}),
        ({WEB: Use(Level.L1, 10 * PERCENT)}, 0, {}),
    ],
    ids=["drops are not the host's", "the host", "a pod in L0", "pulls", "bypassed traffic"],
)
def test_only_counted_traffic_names_a_user(uses, l0, users):
    assert main_users(second(100, uses, l0_bps=l0 * PERCENT).user_bytes) == users


def test_nothing_is_judged_without_a_total():
    assert judge(NOTHING, Direction.RX, Carried(1, {2: 10**9}, {})) is None
