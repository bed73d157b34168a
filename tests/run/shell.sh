#!/usr/bin/env bash
# Checks the scripts that Rust tests have saved in $HOLDFAST_SCRIPTS_DIR (tests/src/shell.rs), and the scenes that they
# load. It looks for errors, and for commands whose failure `set -e` would ignore.
#
# The repository's own scripts get all checks, except for the old ones in unchecked.list.
set -euo pipefail
scripts=("${HOLDFAST_SCRIPTS_DIR:?}"/*.sh "$(dirname "${BASH_SOURCE[0]}")"/../replica/*.sh)
shellcheck --shell bash --severity error "${scripts[@]}"
# A negated command, a status that `local` or `export` hides, and conditions that are constant.
shellcheck --shell bash --include SC2251,SC2155,SC2050,SC2078,SC2193 "${scripts[@]}"
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
git ls-files --cached --others --exclude-standard .ci/run '*.sh' ':!vendor/*/*' | grep -vxFf tests/run/unchecked.list |
  xargs shellcheck --external-sources
