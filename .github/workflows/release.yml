name: Release
on:
  push: { tags: ["v*"] }
permissions: { contents: read }

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  # This job uses no cache, so that a release is built from its sources alone.
  packages:
    needs: tests
    # The oldest glibc that the packages support is that of this system.
    runs-on: ubuntu-22.04
    timeout-minutes: 90
    permissions: { contents: write }
    env:
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: server/packaging/build --version "$GITHUB_REF_NAME"
      - run: gh release create --draft --verify-tag "$GITHUB_REF_NAME" target/packages/*
        env:
          GH_TOKEN: ${{ github.token }}
