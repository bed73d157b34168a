# shellcheck shell=bash
# Runs commands as steps that are timed and counted. Sourced by .ci/run, slow.sh and soak.sh.
log=$PWD/target/test-log
passed=0
failed=0
failures=()
reasons=()
# Names of the finished steps, in order.
finished=()
# Names of the steps that run in the background, by process id.
declare -A besides=()
mkdir -p "$log"
# isolate.rs adds a line for each test.
export HOLDFAST_TEST_TIMES=$log/test-times
: >"$HOLDFAST_TEST_TIMES"

# Adds up all numbers before this word.
sum_of() { { grep -oE "[0-9]+ $1" || true; } | awk '{sum += $1} END {print sum + 0}'; }

# Prints the lines of a log that count its tests: nextest's summary, or else cargo's "test result:" lines, or else a
# last line "N passed, N failed", after which only make may print something.
result_lines() {
  grep -aE '^ +Summary \[.* run: ' "$1" || grep -aE '^test result:' "$1" ||
    grep -avE '^make(\[[0-9]+\])?: ' "$1" | tail -n 1 | grep -aE '^[0-9]+ passed, [0-9]+ failed' || true
}

# record NAME STATUS: counts the results of a finished step. A command that prints no counts is one test.
record() {
  local name=$1 status=$2 lines good bad which
  lines=$(result_lines "$log/$name")
  good=$(sum_of passed <<<"$lines")
  bad=$(sum_of '(failed|timed out)' <<<"$lines")
  if [ -z "$lines" ]; then good=$((status == 0)); fi
  if [ "$bad" != 0 ]; then
    mapfile -t which < <(grep -aE '^ *((test|demo:|realwork:|suites:) .* FAILED( \(|$)|(FAIL|TIMEOUT) \[)' "$log/$name" |
      sort -u)
    failures+=("${which[@]/#/$name: }")
    [ ${#which[@]} != 0 ] || failures+=("$name: $bad failed")
  elif [ "$status" != 0 ]; then
    bad=1
    failures+=("$name: ended with exit code $status: $(tail -n 1 "$log/$name")")
  elif [ "$good" = 0 ]; then
    bad=1
    failures+=("$name: ran no test")
  fi
  passed=$((passed + good))
  failed=$((failed + bad))
  if [ "$bad" != 0 ]; then reasons+=("$name:"$'\n'"$(why "$name")"); fi
  finished+=("$name")
  printf 'step %s: %s passed, %s failed\n' "$name" "$good" "$bad"
}

# why NAME: prints the lines of a failed step that say what was wrong, for the end of a log that is shortened.
why() {
  grep -a -A 2 -E 'panicked at|^ *(INVALID|demo: .* FAILED|error(\[|:))' "$log/$1" | cut -c 1-300 | head -n 48 || true
  grep -a -B 8 -E '^ *(realwork|suites): .* FAILED' "$log/$1" | cut -c 1-300 | head -n 27 || true
}

# Kills a process and its descendants. The process goes first, so that it cannot start more.
end_tree() {
  local child children
  children=$(pgrep -P "$1" || true)
  kill "$1" 2>/dev/null || true
  for child in $children; do end_tree "$child"; done
}

# Saves the stacks of a step's processes, and the requests that wait for mounts, after 20 minutes without output.
stacks_after_silence() {
  while sleep 5 && [ -e "$log/$1.runs" ]; do
    if [ -n "$(find "$log/$1" -mmin +20)" ]; then
      tests/run/stacks.sh $$ "$PWD/target/(tests-run|suites|machines)/" >"$log/$1.stacks"
      echo "no end: the stacks are in $log/$1.stacks"
      return
    fi
  done
}

# timed NAME COMMAND...: runs a command, and saves its user, system and elapsed seconds.
timed() {
  local TIMEFORMAT='%0U %0S %0R'
  { time "${@:2}" 2>&1; } 2>"$log/$1.time" || return
}

# step NAME COMMAND...: runs a step now.
step() {
  local name=$1 status=0
  printf '\n=== %s\n' "$name"
  touch "$log/$name.runs"
  stacks_after_silence "$name" &
  timed "$@" | tee "$log/$name" || status=$?
  rm -f "$log/$name.runs"
  record "$name" "$status"
}

# beside NAME COMMAND...: begins a step in the background.
beside() {
  timed "$@" >"$log/$1" </dev/null &
  besides[$!]=$1
}

# Waits for the steps that `beside` has begun, and prints their output.
join_besides() {
  local pid name status
  for pid in "${!besides[@]}"; do
    name=${besides[$pid]}
    status=0
    wait "$pid" || status=$?
    printf '\n=== %s\n' "$name"
    cat "$log/$name"
    record "$name" "$status"
  done
  besides=()
}

stop_if_failed() { [ "$failed" = 0 ] || summary || exit; }

# At any exit, ends running steps and removes what their tests left.
at_exit() {
  local pid
  for pid in $(jobs -p); do end_tree "$pid"; done
  tests/run/clean.sh || true
}
trap at_exit EXIT

print_times() {
  local name user system elapsed total=0
  if [ -s "$HOLDFAST_TEST_TIMES" ]; then
    printf '\n%11s %9s  %s\n' 'processor s' 'elapsed s' 'the twenty most expensive tests'
    sort -rn "$HOLDFAST_TEST_TIMES" | awk 'NR <= 20 {printf "%11d %9d  %s %s\n", $1, $2, $3, $4}'
  fi
  printf '\n%11s %9s  %s\n' 'processor s' 'elapsed s' step
  for name in "${finished[@]}"; do
    read -r user system elapsed < <(tail -n 1 "$log/$name.time")
    total=$((total + user + system))
    printf '%11d %9d  %s\n' $((user + system)) "$elapsed" "$name"
  done
  printf '%11d %9d  all\n' "$total" "$SECONDS"
}

# Prints the times, what was wrong, and at last the total.
summary() {
  print_times
  if [ ${#reasons[@]} != 0 ]; then printf '\n%s\n' "${reasons[@]}"; fi
  if [ ${#failures[@]} != 0 ]; then printf 'FAILED: %s\n' "${failures[@]}"; fi
  printf '\n%d passed, %d failed\n' "$passed" "$failed"
  [ "$failed" = 0 ]
}
