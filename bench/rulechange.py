"""The released name of `python -m bench.agent_cost.rule_change`."""

import runpy

if __name__ == "__main__":
    runpy.run_module("bench.agent_cost.rule_change", run_name="__main__", alter_sys=True)
