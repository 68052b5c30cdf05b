# Runs ./test full every week. The steps are spread over jobs, because a job may take six hours at most.
name: full

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        steps:
          - fmt build tests docs
          - clients languages
          - simulation mutations
          - versions mysql upgrade
          - arm
          - install packages chart monitoring
          - features types site targets
    uses: ./.github/workflows/test.yml
    with:
      arguments: full ${{ matrix.steps }}

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny check bans licenses sources
