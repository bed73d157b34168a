name: Test
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The tests need root, FUSE and network namespaces. The image has the oldest Rust that Cargo.toml allows.
    container: {image: "rust:1.100-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - run: git config --global --add safe.directory '*'
      - uses: actions/setup-python@v6
        with: {python-version: "3.15"}
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - run: make ci
