#!/usr/bin/env bash
# Runs the tests of quick.list on the demo's build. `make test` calls it. It needs Rust, a C compiler and fuse3. An
# ordinary user runs all tests that need no root. Ends with "N passed, N failed".
#
#   tests/run/quick.sh [TEXT]        with TEXT, only the tests whose lines in target/test-log/quick/tests contain it
#   tests/run/quick.sh --filterset   prints the list as a filter of cargo-nextest, for the gate to leave out
#
# With the settings of env.sh, it uses the gate's build instead. HOLDFAST_JOBS is the number of processes at a time.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The test programs, named as in cargo-nextest. Those with the longest tests come first.
programs=(holdfast-tests::sim holdfast-tests::cluster holdfast-tests::posix holdfast-rules)
# A process that has not ended by then hangs. `isolate` saves its stacks.
process_time_max=15m

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
log=$target/test-log/quick

fail() { printf 'error: %s\n' "$*" >&2; exit 1; }
rules() { grep -vE '^(#|$)' tests/run/quick.list; }

filterset() {
  rules | awk '
    $1 == "run" { run = run " | (binary_id(=" $2 ") & test(/^(" $3 ")/))" }
    $1 == "skip" { skip = skip " | (binary_id(=" $2 ") & test(/^(" $3 ")/))" }
    END { print "(none()" run ") & not (none()" skip ")" }'
}

# Prints cargo's messages about all files that it has built.
build() {
  local json=(--message-format json-render-diagnostics)
  if [ -n "${HOLDFAST_GATE:-}" ]; then
    . tests/run/env.sh
    cargo build "${json[@]}" "${workspace[@]}" --all-targets
  else
    cargo build "${json[@]}" --workspace --bin metad --bin holdfast --bin isolate --test posix --test cluster --test sim
    # With --workspace, this would build the unit tests of all crates. holdfast-tests keeps the workspace's features.
    cargo test "${json[@]}" --no-run --lib -p holdfast-rules -p holdfast-tests
  fi
}

path_of() {
  local name=${1##*::}
  grep -oE "\"executable\":\"[^\"]*/out/${name//-/_}-[0-9a-f]+\"" "$log/build" | cut -d '"' -f 4
}

# Prints "PROGRAM TEST any|root" for each test of quick.list. Fails if a line of that file matches no test.
selection() {
  local program
  for program in "${programs[@]}"; do
    "$(path_of "$program")" --list --format terse | sed -n "s/\(.*\): test$/$program \1/p"
  done >"$log/all"
  rules | awk '
    NR == FNR { count = NR; line[NR] = $0; verb[NR] = $1; program[NR] = $2; pattern[NR] = "^(" $3 ")"; next }
    {
      split("", is)
      for (rule = 1; rule <= count; rule++) {
        if ($1 == program[rule] && $2 ~ pattern[rule]) is[verb[rule]] = is_used[rule] = 1
      }
      if (is["run"] && !is["skip"]) print $1, $2, (is["root"] ? "root" : "any")
    }
    END {
      for (rule = 1; rule <= count; rule++) {
        if (is_used[rule] && line[rule] ~ /^(run|skip|root) +[^ ]+ +[^ ]+$/) continue
        print "error: this line of tests/run/quick.list is malformed or matches no test: " line[rule] >"/dev/stderr"
        status = 1
      }
      exit status
    }' - "$log/all"
}

# Prints "PROGRAM TEST" for each test that needs its own process. The tests of posix and of the rules are too short for
# that. Each of their top modules gets one, as "PROGRAM MODULE::".
processes() {
  awk '$1 ~ /posix|rules/ { sub(/::.*/, "::", $2) } !seen[$0]++' "$log/tests"
}

# run_process PROGRAM NAME: adds the number of passed tests to the file `passed`, and a failure to the file `failures`.
run_process() {
  local program=$1 name=$2 tests=("$2") dir=tests status=0 began=$SECONDS path output good verdict=PASS
  if [[ $name = *:: ]]; then mapfile -t tests < <(sed -n "s/^$program \($name\)/\1/p" "$log/tests"); fi
  path=$(path_of "$program")
  output=$log/${program##*::}.$(tr -s :. . <<<"$name.log")
  [ "$program" != holdfast-rules ] || dir=rules
  # The demo's build is several times slower than the gate's, so it gets smaller sizes.
  if [ -z "${HOLDFAST_GATE:-}" ]; then
    export HOLDFAST_SIM_SEEDS=${HOLDFAST_SIM_SEEDS:-20} HOLDFAST_ROUNDS=${HOLDFAST_ROUNDS:-1}
    export HOLDFAST_LOSSY_ROUNDS=${HOLDFAST_LOSSY_ROUNDS:-8}
  elif [ "$program" = holdfast-tests::posix ]; then
    export HOLDFAST_NODES=3
  fi
  (cd "$dir" && CARGO_MANIFEST_DIR=$PWD NEXTEST_BINARY_ID=$program NEXTEST_TEST_NAME=$name \
    exec timeout --foreground "$process_time_max" "$target/debug/isolate" \
    "$path" --exact --test-threads=1 "${tests[@]}") >"$output" 2>&1 </dev/null || status=$?
  good=$(sed -nE 's/^test result: [a-zA-Z]+\. ([0-9]+) passed.*/\1/p' "$output" | tail -n 1)
  good=${good:-0}
  # The check of a cluster at exit can fail after its tests have passed.
  if [ "$status" != 0 ] && [ "$good" = ${#tests[@]} ]; then good=$((good - 1)); fi
  if [ "$good" != ${#tests[@]} ]; then
    verdict=FAIL
    echo "$output" >>"$log/failures"
  fi
  echo "$good" >>"$log/passed"
  [[ $name != *:: ]] || name+=" $good of ${#tests[@]}"
  printf '%s [%4d s] %s %s\n' "$verdict" $((SECONDS - began)) "$program" "$name"
}

# Only root can give a test its own mount namespace. The mounts of a user's killed tests stay, without their processes.
remove_mounts() {
  local dir
  [ "$(id -u)" != 0 ] || return 0
  awk -v run="$target/tests-run/" 'index($2, run) == 1 { print $2 }' /proc/self/mounts | while read -r dir; do
    fusermount3 -uz "$dir" || true
  done
}

summary() {
  local output passed total
  while read -r output; do
    printf '\n=== the end of %s\n' "$output"
    tail -n 60 "$output" | sed 's/^/    /'
  done <"$log/failures"
  passed=$(awk '{ sum += $1 } END { print sum + 0 }' "$log/passed")
  total=$(wc -l <"$log/tests")
  echo
  [ ! -s "$log/need-root" ] || echo "$(wc -l <"$log/need-root") tests need root and did not run: see $log/need-root"
  echo "$passed passed, $((total - passed)) failed"
  [ "$passed" = "$total" ]
}

case ${1:-} in
  --filterset) filterset; exit ;;
  --process) run_process "${@:2}"; exit ;;
  -*) sed -n '2,8s/^# \?//p' "$0"; exit 2 ;;
esac

HOLDFAST_BIN_DIR='' deploy/demo.sh prepare
# shellcheck disable=SC1091
command -v cargo >/dev/null || . "$HOME/.cargo/env"
rm -rf "$log"
mkdir -p "$log"
touch "$log"/{tests,need-root,passed,failures}
build >"$log/build"
selection >"$log/selection"
TEXT=${1:-} awk -v uid="$(id -u)" -v dir="$log" 'ENVIRON["TEXT"] == "" || index($1 " " $2, ENVIRON["TEXT"]) {
  print $1, $2 >(dir "/" ($3 == "root" && uid != 0 ? "need-root" : "tests"))
}' "$log/selection"
if [ ! -s "$log/tests" ]; then
  [ ! -s "$log/need-root" ] || fail "all tests with \"${1:-}\" in their names need root"
  fail "no test of tests/run/quick.list has \"${1:-}\" in its name; tests/run/test.sh runs all other tests"
fi

# Most tests wait for timers, so each core has several.
jobs=${HOLDFAST_JOBS:-$((2 * $(nproc) > 16 ? 16 : 2 * $(nproc)))}
export HOLDFAST_TEST_TIMES=${HOLDFAST_TEST_TIMES:-$log/test-times}
echo "running $(wc -l <"$log/tests") tests, $jobs processes at a time; their output is in $log"
trap remove_mounts EXIT
# The tests of a process that has reported nothing count as failed.
processes | xargs --max-lines=1 --max-procs="$jobs" tests/run/quick.sh --process || true
summary
