# The parts of the full tier that need no quiet machine. They take too long for each change, and a
# new advisory must not turn an unchanged commit red.
name: Full tier
on:
  schedule:
    - cron: "17 5 * * MON"
  workflow_dispatch:
permissions: { contents: read }

jobs:
  part:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        # A test of the runner compares this list with its own.
        part:
          - long-tests
          - long-node
          - long-cluster
          - long-fencing
          - long-kills
          - faults-killed
          - faults-frozen
          - faults-leader
          - faults-network
          - faults-other
          - upgrade
          - old-copies
          - proof
          - proof-controls
          - chaos
          - swarm
          - long-openapi
          - long-browser
          - long-clients
          - shedlock
          - long-monitoring
          - kubernetes
          - systemd
          - memory
          - postgres
          - stores
          - feed
          - spreadsheets
          - bite
          - portable
          - rustdoc
          - advisories
          - packages
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # The tests make network namespaces and mount file systems. `memory` also makes control groups
      # below the root group, which in a container's own namespace cannot pass on a memory limit.
      options: --privileged --init ${{ matrix.part == 'memory' && '--cgroupns=host' || '' }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        # Some parts build the last release from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --system safe.directory '*'
      - run: rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@d1527c8f67ef9af357290475d4af4b0fab8f12e0 # v2.9.3
        with: { shared-key: tests, save-if: false }
      - run: .ci/run --tier full "$PART"
        env:
          PART: ${{ matrix.part }}
          # As in release.yml: the runners of a private repository have too little memory for it.
          CARGO_PROFILE_DIST_LTO: ${{ github.event.repository.private && 'off' || 'fat' }}
