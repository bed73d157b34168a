#!/usr/bin/env bash
# fsx on a mount of a three-node cluster: 100 000 operations with each of four seeds in parallel, and shorter runs while
# the leader is killed every 5 seconds. (fsx cannot take turns on two mounts, because it empties its file at the start.
# tests/cluster/coherence/turns.rs does that.)
#
#   tests/suites/fsx.sh [seeds|killed]...      default: both
#
# FSX_OPS sets the operations of a seed. FSX_SEED=N takes the seeds N + 1 to N + 4 (default: 1 to 4).
#
# Ends with "N passed, N failed". A failed run leaves its log and the expected content of the file in target/suites/fsx.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
runs=("$@")
[ ${#runs[@]} != 0 ] || runs=(seeds killed)
ops=${FSX_OPS:-100000}
first=${FSX_SEED:-0}

# weights MAPWRITE TRUNCATE: how often fsx does each operation.
weights() {
  cat <<END
[weights]
read = 10
mapread = 10
write = 10
mapwrite = $1
truncate = $2
close_open = 0.5
invalidate = 1
sendfile = 1
posix_fadvise = 1
fsync = 0.1
fdatasync = 0.1
posix_fallocate = 0.2
punch_hole = 0.3
copy_file_range = 0.3
END
}

# Four kinds of files. 1: small, with a check of the size at each step and an msync after each mapped write. 2: 1 MiB,
# with the most truncations. 3: three blocks of 4 MiB. 4: two chunks of 64 MiB; about every thousandth operation crosses
# their border.
shape() {
  case $1 in
    1) printf 'flen = 262144\n[opsize]\nmax = 65536\n' && weights 1 0.5 ;;
    2) printf 'flen = 1048576\nnosizechecks = true\nnomsyncafterwrite = true\n[opsize]\nmax = 65536\n' && weights 10 1 ;;
    3) printf 'flen = 9437184\nnosizechecks = true\nnomsyncafterwrite = true\n[opsize]\nmax = 131072\n' && weights 10 0.2 ;;
    4) printf 'flen = 71303168\nnosizechecks = true\nnomsyncafterwrite = true\n[opsize]\nmax = 65536\n' && weights 10 0.1 ;;
  esac
}

# run_fsx NAME SHAPE SEED OPERATIONS
run_fsx() {
  local start=$SECONDS status=0
  shape "$2" >"$work/$1.toml"
  "$tools/bin/fsx" -f "$work/$1.toml" -P "$work" -S "$3" -N "$4" "$mnt/$1" >"$work/$1.log" 2>&1 || status=$?
  printf 'fsx %s: %s operations, seed %s: exit %s after %s s\n' "$1" "$4" "$3" "$status" $((SECONDS - start)) >>"$work/$1.log"
  return $status
}

result() {
  tail -n 1 "$work/$1.log"
  grep -qF 'All operations completed A-OK!' "$work/$1.log" || { grep -v ' A-OK' "$work/$1.log" | tail -n 30; false; }
}

run_seeds() {
  local i pids=()
  for i in 1 2 3 4; do run_fsx "seed$i" "$i" $((first + i)) "$ops" & pids+=($!); done
  wait "${pids[@]}"
  for i in 1 2 3 4; do check "seed $((first + i)), $ops operations" result "seed$i"; done
}

# Pairs of short runs with new seeds, until three leaders were killed.
run_killed() {
  local seed=10 pids
  killer_start
  while [ "$(leaders_killed)" -lt 3 ] && [ "$seed" -lt 90 ]; do
    seed=$((seed + 2))
    pids=()
    run_fsx "killed$seed" 1 "$seed" 2500 & pids+=($!)
    run_fsx "killed$((seed + 1))" 3 $((seed + 1)) 5000 & pids+=($!)
    wait "${pids[@]}"
    check "leader killed, small file, seed $seed" result "killed$seed"
    check "leader killed, several blocks, seed $((seed + 1))" result "killed$((seed + 1))"
  done
  killer_stop
  check "leaders died" leaders_died 3
}

install_fsx
cluster_start
for run in "${runs[@]}"; do
  case $run in
    seeds | killed) "run_$run" ;;
    *) die "no run $run" ;;
  esac
done
finish
