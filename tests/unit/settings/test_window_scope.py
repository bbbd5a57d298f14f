"""`loop.receiveWindows` takes `l2` as well as every boolean."""

import pytest

from netqos.model.inputs import WindowScope
from netqos.parsing.issues import InvalidConfiguration
from netqos.settings.loader import parse_documents


def scope(text):
    return parse_documents([("netqos.yaml", f"loop: {{receiveWindows: {text}}}")]).loop.receive_windows


def test_booleans_keep_their_meaning_and_l2_is_a_third_value():
    assert {scope(text) for text in ("true", "on", "'yes'")} == {WindowScope.ALL}
    assert {scope(text) for text in ("false", "off", "'no'")} == {WindowScope.NONE}
    assert {scope(text) for text in ("l2", "L2")} == {WindowScope.L2}


@pytest.mark.parametrize("text", ["l1", "2", "auto", "[l2]"])
def test_any_other_value_is_rejected(text):
    with pytest.raises(InvalidConfiguration):
        scope(text)
