name: Release
on:
  push: { tags: ["v*"] }
permissions: { contents: write }

jobs:
  packages:
    # The oldest glibc that the packages support is that of this system.
    runs-on: ubuntu-22.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with: { persist-credentials: false }
      - run: server/packaging/build --version "$GITHUB_REF_NAME"
      - run: gh release create --draft --verify-tag "$GITHUB_REF_NAME" target/packages/*
        env:
          GH_TOKEN: ${{ github.token }}
