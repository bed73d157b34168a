name: Weekly
on:
  schedule: [{cron: "17 3 * * 0"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  check:
    strategy:
      fail-fast: false
      matrix: {target: [slow, semver, verify]}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # The slow tests need root, FUSE and network namespaces.
    container: {image: "rust:1.95-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - run: git config --global --add safe.directory '*'
      - run: apt-get update && apt-get install -y --no-install-recommends cmake python3-venv rsync
      - run: rustup component add rustfmt clippy
      - run: make ${{ matrix.target }}
