#!/usr/bin/env bash
# Runs the tests that .config/nextest.toml keeps out of the gate. `make slow` calls it. After `make ci`, it compiles
# nothing. Needs root. Ends with "N passed, N failed".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/run/steps.sh

step tools tests/run/tools.sh
step build tests/run/build.sh
stop_if_failed
step slow tests/run/test.sh --profile slow --ignore-default-filter --lib --bin holdfast --test '*' --filterset 'not default()'
summary
