"""Former home of `ROOT`; import it from tests.environment."""

from tests.environment import ROOT

__all__ = ["ROOT"]
