name: CI
on:
  push: { branches: [main] }
  pull_request:
permissions: { contents: read }

jobs:
  tests:
    runs-on: ubuntu-24.04
    # The tests make network namespaces and mount file systems.
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { fetch-depth: 0, persist-credentials: false }
      - run: git config --global safe.directory "$PWD" && rustup component add clippy rustfmt
      - uses: mamba-org/setup-micromamba@4b9113af4fba0e9e1124b252dd6497a419e7396d
      - run: .ci/run
