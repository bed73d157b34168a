# shellcheck shell=bash
# Runs commands as steps that are timed and counted, one after the other or in parallel. Sourced by gate.sh and soak.sh.
log=$PWD/target/test-log
passed=0
failed=0
failures=()
reasons=()
took=()
idled=()
queue=()
# Names of the steps that run in the background, by process id: those of the queue, and those beside it.
declare -A running=() besides=()
mkdir -p "$log"

# Adds up all numbers before this word.
sum_of() { { grep -oE "[0-9]+ $1" || true; } | awk '{sum += $1} END {print sum + 0}'; }

# record NAME STATUS SECONDS: counts the results of a finished step by its output: cargo's "test result:" lines, or a
# last line "N passed, N failed". A command without either counts as one test.
record() {
  local name=$1 status=$2 lines good bad which
  lines=$(grep -aE '^test result:' "$log/$name" || tail -n 1 "$log/$name" | grep -aE '^[0-9]+ passed, [0-9]+ failed' || true)
  good=$(sum_of passed <<<"$lines")
  bad=$(sum_of failed <<<"$lines")
  if [ -z "$lines" ]; then good=$((status == 0)); fi
  if [ "$bad" != 0 ]; then
    mapfile -t which < <(grep -aE '^(test|demo:|realwork:|suites:) .* FAILED( \(|$)' "$log/$name")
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
  took+=("$name $3")
  printf 'step %s: %s passed, %s failed (%d s)\n' "$name" "$good" "$bad" "$3"
}

# why NAME: prints the lines of a failed step that say what was wrong, for the end of a log that is shortened.
why() {
  grep -a -A 2 -E 'panicked at|^INVALID|^demo: .* FAILED|^error(\[|:)' "$log/$1" | cut -c 1-300 | head -n 24 || true
  grep -a -B 8 -E '^(realwork|suites): .* FAILED' "$log/$1" | cut -c 1-300 | head -n 27 || true
  grep -a -E '^(no end|waits):' "$log/$1" | cut -c 1-300 | head -n 60 || true
}

# Prints the tests of this log that have begun and not ended. libtest names a test after its first minute.
unfinished() {
  awk '$1 == "test" && / has been running for over /  {began[$2]}
       $1 == "test" && / \.\.\. (ok|FAILED)/           {ended[$2]}
       END {for (name in began) if (!(name in ended)) print "no end: test " name}' "$1"
}

# waits PID: prints where in the kernel the threads of a process wait, one line for each place.
waits() {
  local thread
  for thread in "/proc/$1/task"/*; do
    printf '%s in %s: %s\n' "$(cut -d' ' -f3 "$thread/stat")" \
      "$(awk '{sub("[+].*", "", $2); print $2}' "$thread/stack" | head -n 5 | paste -sd' ')" \
      "$(tr '\0' ' ' <"/proc/$1/cmdline" | cut -c 1-150)"
  done 2>/dev/null | sort | uniq -c | sed "s/^ */waits: $1 x /"
}

# tree PID COMMAND...: runs a command with a process id for the process, and then for its descendants.
tree() {
  local child children
  children=$(pgrep -P "$1" || true)
  "${@:2}" "$1" || true
  for child in $children; do tree "$child" "${@:2}"; done
}

# Kills a process and its descendants. The process goes first, so that it cannot start more.
end_tree() { tree "$1" kill 2>/dev/null; }

# stacks NAME PID: saves the stacks of a step's processes, and the requests that wait for mounts.
stacks() {
  tests/stacks.sh "$2" "$PWD/target/(tests-run|suites|machines)/" >"$log/$1.stacks"
  echo "no end: the stacks are in $log/$1.stacks"
}

# Saves the stacks of a step that has no deadline, once it has printed nothing for 20 minutes.
stacks_after_silence() {
  while sleep 5 && [ -e "$log/$1.runs" ]; do
    if [ -n "$(find "$log/$1" -mmin +20)" ]; then stacks "$1" $$; return; fi
  done
}

# give_up NAME PID SECONDS: ends a step that takes too long. Its log says what it, or any process in an uninterruptible
# sleep, was waiting for.
give_up() {
  local pid
  {
    echo "no end: after $3 s"
    unfinished "$log/$1"
    tree "$2" waits
    for pid in $(ps -eo pid=,stat= | awk '$2 ~ /^D/ {print $1}'); do waits "$pid"; done
    stacks "$1" "$2"
  } >>"$log/$1"
  end_tree "$2"
  echo "124 $3" >"$log/$1.ended"
}

# step NAME COMMAND...: runs a step now.
step() {
  local name=$1 start=$SECONDS status=0
  shift
  printf '\n=== %s\n' "$name"
  touch "$log/$name.runs"
  stacks_after_silence "$name" &
  "$@" 2>&1 | tee "$log/$name" || status=$?
  rm -f "$log/$name.runs"
  record "$name" "$status" $((SECONDS - start))
}

# later NAME COMMAND...: queues a step for side_by_side.
later() { queue+=("$(printf '%q ' "$@")"); }

# Runs a step in the background. Saves its output, exit code and duration.
run_in_background() {
  local name=$1 start=$SECONDS status=0
  shift
  "$@" >"$log/$name" 2>&1 </dev/null || status=$?
  echo "$status $((SECONDS - start))" >"$log/$name.ended"
}

# Prints the output of a step that has run in the background, and its result.
show() {
  local status seconds
  printf '\n=== %s\n' "$1"
  cat "$log/$1"
  read -r status seconds <"$log/$1.ended"
  record "$1" "$status" "$seconds"
}

# beside NAME COMMAND...: begins a step that takes no place in the queue, and may outlast it.
beside() {
  run_in_background "$@" &
  besides[$!]=$1
}

# Makes the next side_by_side wait for the steps that `beside` has begun.
join_besides() {
  local pid
  for pid in "${!besides[@]}"; do running[$pid]=${besides[$pid]}; done
  besides=()
}

# side_by_side WIDTH DEADLINE: runs the queued steps, WIDTH at a time. DEADLINE seconds after the start of the script it
# ends those that still run, so that a test that hangs is known by name, and begins no more.
side_by_side() {
  local next=0 pid alarm
  sleep $(($2 > SECONDS ? $2 - SECONDS : 0)) &
  alarm=$!
  while [ "$next" -lt "${#queue[@]}" ] || [ "${#running[@]}" != 0 ]; do
    if [ "$next" -lt "${#queue[@]}" ] && [ "${#running[@]}" -lt "$1" ]; then
      eval "set -- $1 ${queue[next]}"
      next=$((next + 1))
      run_in_background "${@:2}" &
      running[$!]=$2
      continue
    fi
    kill -0 "$alarm" 2>/dev/null || break
    # `wait -n` does not report a step that had ended before it was called.
    sleep 0.2
    for pid in "${!running[@]}"; do
      if kill -0 "$pid" 2>/dev/null; then continue; fi
      show "${running[$pid]}"
      unset "running[$pid]"
    done
  done
  for pid in "${!running[@]}"; do
    give_up "${running[$pid]}" "$pid" "$SECONDS"
    show "${running[$pid]}"
  done
  disown "$alarm" 2>/dev/null && kill "$alarm" 2>/dev/null || true
  queue=() running=()
}

# note_idle NAME: notes for the summary how long the cores have been idle since the last call, in core-seconds.
note_idle() {
  local idle
  idle=$(awk '$1 == "cpu" {print int(($5 + $6) / 100)}' /proc/stat)
  if [ -n "${idle_before:-}" ]; then idled+=("$1 $((idle - idle_before)) until $SECONDS"); fi
  idle_before=$idle
}

# At any exit, ends running steps and removes what their tests left.
at_exit() {
  local pid
  for pid in $(jobs -p); do end_tree "$pid"; done
  tests/clean.sh || true
}
trap at_exit EXIT

# Prints what was wrong, durations, failures, and at last the total.
summary() {
  if [ ${#reasons[@]} != 0 ]; then printf '\n%s\n' "${reasons[@]}"; fi
  if [ ${#idled[@]} != 0 ]; then printf '\nidle core-seconds:' && printf ' %s;' "${idled[@]}"; fi
  printf '\nseconds:'
  printf ' %s,' "${took[@]}"
  printf ' all %d' "$SECONDS"
  if [ ${#failures[@]} != 0 ]; then printf '\nFAILED: %s' "${failures[@]}"; fi
  printf '\n\n%d passed, %d failed\n' "$passed" "$failed"
  [ "$failed" = 0 ]
}
