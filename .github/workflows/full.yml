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
          - install packages chart monitoring
          - features types semver targets
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The tests install Debian 12's servers. Some tests mount a file system or create namespaces.
    container:
      image: rust:1.95-bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v6
        with:
          # The compatibility tests read earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 22
          package-manager-cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: ./test full ${{ matrix.steps }}
