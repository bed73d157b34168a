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
    container: {image: "rust:1.100-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - run: git config --global --add safe.directory '*'
      - uses: actions/setup-python@v6
        with: {python-version: "3.15"}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - run: apt-get update && apt-get install -y --no-install-recommends cmake rsync
      - run: rustup component add rustfmt clippy
      - run: make ${{ matrix.target }}
