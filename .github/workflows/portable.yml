# These parts of the full tier need no quiet machine, and take too long for each change.
name: Portability and rustdoc
on:
  schedule:
    - cron: "17 5 * * MON"
  workflow_dispatch:
permissions: { contents: read }

jobs:
  check:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --system safe.directory '*'
      - run: tests/run --no-skips --tier full rustdoc portable
