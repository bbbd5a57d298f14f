# The stages of `./dev test --extended` that .ci/run leaves out, each on its own runner.
name: stages
on:
  workflow_call:
permissions:
  contents: read
jobs:
  stage:
    strategy:
      fail-fast: false
      matrix:
        stage: [rates, images, real-nodes, virtual-time, debian-kernel, verifiers, arm64, lowest-versions]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests run the released commits
          persist-credentials: false
      - if: matrix.stage == 'virtual-time'
        uses: actions/cache/restore@v4
        with:
          path: ~/.cache/netqos/uml
          key: uml-${{ hashFiles('testbed/vm/uml.config', 'testbed/vm/uml_build.py') }}
      - run: .ci/prepare-runner
      - run: .ci/in-debian ./dev test --extended ${{ matrix.stage }}
