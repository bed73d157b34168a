#!/usr/bin/env bash
# The gate: tests every rule of Holdfast once on a real cluster and a real mount, and each family of faults. `make
# test` and .ci/run call it. Longer tests belong to soak.sh; CONTRIBUTING.md says which test goes where. Ends with "N
# passed, N failed".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=1 PROFILE=debug RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/tests/rustc.sh}
# tests/tests/dependencies.rs has tighter limits for a build with these flags.
export HOLDFAST_GATE=1
. tests/steps.sh
# Crash points and planted bugs sleep until a variable wakes them. So one build serves all tests. Clippy and the
# library's example compile the code without them.
export HOLDFAST_FEATURES=faults
all=(--workspace --features "$HOLDFAST_FEATURES")

# Measures how slow this machine is: the time for a shell loop, in percent of the 0.6 s on the machine for which the
# limit below was set. At least 100, and at most 180, because CI waits only 90 minutes.
slowness() {
  local from=${EPOCHREALTIME/./} i percent
  for ((i = 0; i < 200000; i++)); do :; done
  percent=$(((${EPOCHREALTIME/./} - from) / 6000))
  if [ "$percent" -gt 180 ]; then percent=180; fi
  echo $((percent > 100 ? percent : 100))
}

# The gate fails if it takes longer than this, because a slow gate delays all work. It should take half an hour. Slower
# machines get more time.
minutes_max=$((45 * $(slowness) / 100))
# Number of steps that run at the same time. They often wait, but the compiler fills those gaps. More of them would only
# make each cluster live longer, and even an idle one takes 3 % of a core.
width=3

# queue_target TARGET COMMAND...: queues the tests of one target, without those in soak-only.txt.
queue_target() {
  local skips=()
  mapfile -t skips < <(sed -n "s/^$1 /--skip=/p" tests/soak-only.txt)
  later "$@" "${skips[@]}"
}

# rust TARGET [ARGUMENT...]: all tests in one process.
rust() { queue_target "$1" cargo test "${all[@]}" --test "$1" --no-fail-fast -- "${@:2}"; }

# apart TARGET WIDTH: for tests that have files open on mounts while others start programs.
apart() { queue_target "$1" tests/apart.sh "$@"; }

note_idle start
tests/deps.sh take
# These need no program, and fill the gaps of the build.
beside fmt cargo fmt --all --check
beside python nice tests/python.sh
beside vendor nice vendor/patches.sh check
beside install-stores nice tests/build.sh stores
step build cargo build "${all[@]}" --lib --bins --example s3_server
join_besides
note_idle build

export HOLDFAST_BIN_DIR=$PWD/target/$PROFILE
export HOLDFAST_SCRIPTS_DIR=$PWD/target/scripts
rm -rf "$HOLDFAST_SCRIPTS_DIR" && mkdir "$HOLDFAST_SCRIPTS_DIR"
# These two only compile, so they take the time that the others leave.
beside library tests/suites/library.sh
beside clippy tests/lint.sh
# The suites need only the programs. Meanwhile the tests are built.
later build-tests nice -n 3 tests/build.sh tests
# Some faults of each family. The soak has all of them.
later jepsen target/debug/jepsen run --seed 1 --time 60 \
  --nemesis kill-leader,kill-all,wipe,members,power-torn,partition-leader,loss,clock-jump,client-kill,store-replies-lost \
  --workload tree,register,cached,append,log,lock,set,token,once,close-to-open,file,bytes,times,manifest,ahead,unlinked
later pjdfstest sh -c 'tests/suites/pjdfstest.sh plain && MOUNT_OPTIONS=writeback tests/suites/pjdfstest.sh plain'
later realwork env BIG_FILE_MIB=150 SQLITE_KILLS=3 GIT_COMMITS=3 \
  tests/suites/realwork.sh git sqlite bigfile tar vim mmap flock
later machines tests/suites/machines.sh short
later python-package env TIMEOUT=600 tests/suites/python.sh
later real-stores tests/suites/stores.sh short
later fsx env FSX_OPS=4000 tests/suites/fsx.sh
# To build Kubernetes takes too long for the gate, so this runs where the soak has done it.
if [ -x "${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/kubernetes/bin/kubelet" ]; then
  later kubernetes tests/suites/kubernetes.sh short
fi
later demo tests/demo-test.sh
side_by_side "$width" $((minutes_max * 60))
note_idle suites

# While cargo builds, every other cargo waits for its lock. So nothing builds here.
apart cluster 4
rust sim
rust kernel
rust crash
rust model
apart stores 2
apart replica 4
# These are too short for a cluster each.
rust posix --test-threads=1
later posix-writeback env MOUNT_OPTIONS=writeback \
  cargo test "${all[@]}" --test posix --no-fail-fast -- mount:: --test-threads=1
later unit cargo test "${all[@]}" --lib --bins --no-fail-fast
later examples cargo test "${all[@]}" --doc
rust fuzz
rust core_model
rust node_cluster
rust openraft_suite
rust check
rust program
rust deploy
rust deploy_tools
rust tidy
rust manual
rust dependencies
side_by_side "$width" $((minutes_max * 60))
note_idle tests
# This test keeps both cores busy, and a mount with --writeback must not stand still for two seconds.
step together env HOLDFAST_ROUNDS=2 cargo test "${all[@]}" --test together
# This test counts the networks of the machine, so it runs alone.
step interrupted cargo test "${all[@]}" --test interrupted
step shell tests/shell.sh
join_besides
side_by_side "$width" $((minutes_max * 60))
tests/deps.sh keep
note_idle alone

if [ "$SECONDS" -gt $((minutes_max * 60)) ]; then
  failed=$((failed + 1))
  failures+=("the gate took $((SECONDS / 60)) minutes, the limit is $minutes_max: move long tests into tests/soak.sh")
fi
summary
