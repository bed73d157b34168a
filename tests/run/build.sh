#!/usr/bin/env bash
# Builds and lints the programs, the examples and all tests, so that no compiler has to run beside a test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/run/env.sh

tests/run/deps.sh take
posix=$(cargo build "${workspace[@]}" --all-targets --keep-going \
  --message-format json-render-diagnostics | grep -oE 'build/holdfast-tests/[0-9a-f]+/out/posix-[0-9a-f]+' | sort -u)
# tests/suites/main.rs runs this program, whose name has a hash.
ln -sf "$posix" target/debug/posix-tests
ln -sf holdfast target/debug/holdfast-faulty
tests/run/deps.sh keep
