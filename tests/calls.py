"""Count the calls of real functions, for the tests that bound the agent's work."""

from collections import Counter


class Calls(Counter):
    """The calls by label."""

    def watch(self, monkeypatch, owner, name, label=None, *, amount=lambda *_arguments: 1):
        """Add `amount` of its arguments for each call of a function, which still runs."""
        function = getattr(owner, name)

        def counted(*arguments, **options):
            self[label or name] += amount(*arguments)
            return function(*arguments, **options)

        monkeypatch.setattr(owner, name, counted)
