"""`python -m netqos.testing`, the earlier spelling of `python -m netqos.rig`."""

import runpy

if __name__ == "__main__":
    runpy.run_module("netqos.rig", run_name="__main__")
