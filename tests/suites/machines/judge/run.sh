# shellcheck shell=bash disable=SC2154,SC2034
# The judge of `init`, `invite`, `join` and `doctor`, a run of tests/suites/machines.sh. A seed draws an operator's
# steps, mistakes and faults. Each claim of a command is compared with the facts, and each remedy is run as printed.
#
#   HOLDFAST_SEED=7 HOLDFAST_ROUNDS=2 tests/suites/machines.sh judge    each step twice
#   STEPS='revoke full_bucket' tests/suites/machines.sh judge           only these
#
# Each function step_NAME in this folder is a step. It begins and ends with a healthy installation: one or three nodes,
# and client1. meta1 has the authority and all keys, and meta2 a copy of the authority.
# The first failure ends the run.

# This machine never joins. Restores run on it.
spare=client2
store=http://minio.example.net:9000
volumes=()
# The paths of key files, by volume.
declare -A backup_keys=() data_keys=()
step_number=0

# draw VARIABLE CHOICE...: do not call it in a subshell, which has other random numbers.
draw() {
  local choices=("${@:2}")
  printf -v "$1" %s "${choices[RANDOM % ${#choices[@]}]}"
  echo "drawn: $1=${!1}"
}

# at MACHINE COMMANDS: logs them and runs them as root.
at() {
  echo "$1# $2" >&3
  inside "$1" timeout --kill-after 10 300 bash -euo pipefail -c "$2" 3>&-
}
with_store_keys() { at "$1" "$s3_key; $2"; }

# each FUNCTION ARGUMENT...: calls it with one argument after the other.
each() {
  local argument
  for argument in "${@:2}"; do "$1" "$argument" || return 1; done
}

# As `within`, but with fewer attempts, and with their output.
eventually() {
  local deadline=$((SECONDS + 150))
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || return 1
    sleep 2
  done
}

verdict() {
  echo "VERDICT: $*" >&2
  return 1
}

logged() { "$@" >>"$machines/judge.log" 2>&1 3>&1 </dev/null || { tail -n 60 "$machines/judge.log"; false; }; }
judged() { [ "$failed" != 0 ] || check "step $step_number: $1" logged "${@:2}"; }

first_day() {
  nodes=(meta1)
  mkdir "$machines/sums" && new_machines meta1 client1 "$spare" && init_volume data && save_authority &&
    admit client1 && sync_files client1 data
}

# The units come first, so that no remedy makes up for a command that has done too little.
all_is_well() {
  each runs_its_units "${nodes[@]}" client1 && each follow_doctor "${nodes[@]}" client1 &&
    each is_protected "${volumes[@]}"
}

drawn_steps() {
  local name
  RANDOM=$seed
  for _ in $(seq "${HOLDFAST_ROUNDS:-1}"); do
    for name in ${STEPS:-$(compgen -A function step_ | LC_ALL=C sort)}; do echo "$RANDOM ${name#step_}"; done
  done
}

run_judge() {
  local seed=${HOLDFAST_SEED:-$RANDOM} step order
  order=$(drawn_steps | sort -n | cut -d ' ' -f 2 | xargs)
  say "judge: HOLDFAST_SEED=$seed draws $order"
  check "the package" make_package
  check "an S3 server" start_s3
  judged "init, and a client joins" first_day
  RANDOM=$seed
  for step in $order; do
    step_number=$((step_number + 1))
    judged "$step" "step_$step"
    judged "doctor finds no risk, and the facts agree" all_is_well
  done
  judged "a stolen client reaches only its grant" is_confined
  judged "a curious user finds nothing private" is_private
}
