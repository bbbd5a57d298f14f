"""Everything that the release offered to programs still exists."""

import importlib
import warnings

import pytest

from tests.compat import interface
from tests.compat.release import FIXTURES
from tests.environment import ROOT

RELEASED = (FIXTURES / "interface.txt").read_text().splitlines()


@pytest.mark.timeout(180)
@pytest.mark.filterwarnings("ignore::UserWarning")  # pydantic cannot put some defaults into a JSON schema
def test_commands_routes_json_keys_metrics_findings_and_configuration_keys_remain():
    released = {line for line in RELEASED if not line.startswith("python ")}
    assert released - interface.without_python(ROOT) == set()


def test_offered_python_names_can_be_imported():
    missing = []
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        for _, module, *names in (line.split() for line in RELEASED if line.startswith("python ")):
            try:
                imported = importlib.import_module(module)
            except ModuleNotFoundError:
                missing.append(module)
            else:
                missing += [f"{module}.{name}" for name in names if not hasattr(imported, name)]
    assert missing == []
