from __future__ import annotations

from tests.tutorials import Step, steps

PAGE = """
Text.

```sh
one
```
<!-- expect: a +b -->
<!-- expect: c.*d -->

```text
not run
```

```sh
two
three
```

Look again for some seconds.

```sh
four
```
<!-- expect within 12 s: e -->
<!-- expect: f: g -->
"""


def test_sh_blocks_become_steps_with_expected_output() -> None:
    assert steps(PAGE) == [
        Step("one\n", ("a +b", "c.*d")),
        Step("two\nthree\n"),
        Step("four\n", ("e", "f: g"), within_s=12),
    ]


def test_each_pattern_is_matched_separately() -> None:
    step = steps(PAGE)[0]
    assert step.missing("c and d\na   b\n") == []
    assert step.missing("c\nd a b") == ["c.*d"]
