#!/usr/bin/env bash
# Checks the scripts that Rust tests have saved in $HOLDFAST_SCRIPTS_DIR (tests/src/shell.rs), and the scenes that they
# load. It looks for errors, and for commands whose failure `set -e` would ignore. The runner's own scripts get all checks.
set -euo pipefail
scripts=("${HOLDFAST_SCRIPTS_DIR:?}"/*.sh "$(dirname "${BASH_SOURCE[0]}")"/../replica/*.sh)
shellcheck --shell bash --severity error "${scripts[@]}"
# A negated command, a status that `local` or `export` hides, and conditions that are constant.
shellcheck --shell bash --include SC2251,SC2155,SC2050,SC2078,SC2193 "${scripts[@]}"
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
shellcheck --external-sources .ci/run tests/run/{build,deps,env,quick,rustc,slow,steps,test,tools}.sh
shellcheck --external-sources deploy/dist/{build,pgo,train}.sh
shellcheck --external-sources deploy/{docs,install}.sh tests/suites/machines/{faults,init,manual,workspaces,judge/*}.sh
shellcheck --external-sources tests/suites/{durability,file_servers,milvus,tokens,workspaces,recipes/*}.sh
shellcheck --external-sources tests/suites/{outages,stored}{,/*}.sh tests/fixtures/stored.sh
