name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Each change runs .ci/run. Each night runs the parts of `make test-all`, one in each job.
  commands:
    runs-on: ubuntu-24.04
    outputs:
      list: ${{ steps.list.outputs.list }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: |
          case $GITHUB_EVENT_NAME in
            schedule | workflow_dispatch) scripts/test-all.sh --list | sed 's/^/make test-all PART=/' ;;
            *) echo .ci/run ;;
          esac | jq --raw-input --null-input --raw-output '"list=" + ([inputs] | tojson)' >>"$GITHUB_OUTPUT"

  test:
    needs: commands
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.commands.outputs.list) }}
    # The tests install Debian 12's servers, and need network namespaces, mounts and BPF.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds the last release.
          fetch-depth: 0
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - run: ${{ matrix.command }}
