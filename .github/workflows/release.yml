name: Release
on:
  push: {tags: ["v*"]}
permissions: {contents: read}
jobs:
  dist:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container: {image: "rust:1.100-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - run: git config --global --add safe.directory '*'
      - uses: actions/setup-python@v6
        with: {python-version: "3.15"}
      - run: apt-get update && apt-get install -y --no-install-recommends cmake fuse3 rpm rsync
      - run: rustup component add llvm-tools
      - run: make semver dist PGO=1
      - uses: actions/upload-artifact@v4
        with: {name: holdfast, path: target/dist-files}
