name: weekly
on:
  schedule:
    - cron: 17 3 * * 1
  workflow_dispatch:
permissions:
  contents: read
jobs:
  stages:
    uses: ./.github/workflows/stages.yaml

  dev:
    strategy:
      fail-fast: false
      matrix:
        command: [test --explore 20, check-wheels]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests run the released commits
          persist-credentials: false
      - run: .ci/prepare-runner
      - run: .ci/in-debian ./dev ${{ matrix.command }}
