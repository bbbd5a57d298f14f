"""The released name of `python -m bench.harm.hook_loss`."""

import runpy

if __name__ == "__main__":
    runpy.run_module("bench.harm.hook_loss", run_name="__main__", alter_sys=True)
