"""The released import path of the adapter interface in `bench.compare.surface`."""

from bench.compare.surface import *  # noqa: F403 every name of the interface was offered here
