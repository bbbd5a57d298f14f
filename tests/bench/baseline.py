"""The released import path of the adapter helpers in `bench.baseline`."""

from bench.baseline import batch, classify

__all__ = ["batch", "classify"]
