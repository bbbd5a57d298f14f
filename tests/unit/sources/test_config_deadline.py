import time

from netqos.settings.loader import parse_documents
from netqos.sources.config import ConfigSource, FileTiming
from netqos.testing.clock import FakeClock
from tests.unit.sources.folder_watch import Hints

DEADLINE_S = 0.5


async def test_the_deadline_does_not_cover_parsing(tmp_path):
    def parse_slowly(documents):
        time.sleep(1.2 * DEADLINE_S)
        return parse_documents(documents)

    main = tmp_path / "netqos.yaml"
    main.write_text("onExit: restore\n")
    pace = FileTiming(deadline_s=DEADLINE_S)
    snapshots = ConfigSource(
        main, clock=FakeClock(), parse=parse_slowly, pace=pace, watch=Hints()
    ).snapshots()
    first = await anext(snapshots)
    await snapshots.aclose()
    assert (first.value.settings.on_exit.value, first.findings) == ("restore", ())
