#!/usr/bin/env bash
# The soak: runs everything at full size, beside your work. `make soak [HOURS=N]` calls it. Needs root.
#
# It tests a clone of the last commit in target/soak/tree, so you can go on editing. Each finished part adds a line to
# target/soak/report: date, commit, result, seconds, name, and the command that repeats it. You can interrupt the soak
# at any time: the next call starts with the interrupted part. One call makes one round. With HOURS=N it makes more
# rounds, each with new seeds, and starts no part after N hours.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
root=$PWD/target/soak
report=$root/report
commit=$(git rev-parse --short=12 HEAD)
seconds_max=$((${HOURS:-0} * 3600))

mkdir -p "$root"
exec 9>"$root/lock"
flock -n 9 || { echo "soak: another soak is running (it holds target/soak/lock)" >&2; exit 1; }
[ -d "$root/tree" ] || git clone --quiet --no-checkout . "$root/tree"
git -C "$root/tree" fetch --quiet "$PWD" HEAD
git -C "$root/tree" checkout --quiet --force --detach FETCH_HEAD
[ -z "$(git status --porcelain)" ] || echo "soak: uncommitted changes are not tested"
cd "$root/tree"
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=1 PROFILE=debug
# The gate gives one node to tests that need no replication.
export HOLDFAST_NODES=3
. tests/run/steps.sh

# Prints one part a line: NAME COMMAND. The commands work in any checkout that `make soak` or `make ci` has built.
# $round gives new seeds.
parts() {
  cat <<END
slow tests/run/test.sh --profile slow --ignore-default-filter --lib --bin holdfast --test '*' --filterset 'not default()'
three-nodes HOLDFAST_NODES=3 tests/run/test.sh --test cluster --test stores --test replica
lint make verify
semver make semver
vendor HOLDFAST_SEED=$((round * 240)) HOLDFAST_SEEDS=240 vendor/test.sh
sim HOLDFAST_SIM_FROM=$((round * 5000 + 1)) HOLDFAST_SIM_SEEDS=5000 cargo test --workspace --test sim no_seed_breaks_a_promise -- --nocapture
progress HOLDFAST_SIM_FROM=$((round * 500 + 1)) HOLDFAST_SIM_SEEDS=500 cargo test --workspace --test sim no_seed_stops -- --nocapture
kernel HOLDFAST_SEED=$((round * 100000 + 1)) HOLDFAST_SEEDS=100000 cargo test --workspace --test kernel no_seed_reads
shapes HOLDFAST_SEED=$((round * 10000 + 1)) HOLDFAST_SEEDS=10000 cargo test --workspace --test kernel shapes::
rotation HOLDFAST_ROUNDS=2000 cargo test --workspace --test cluster shrinking::
locks HOLDFAST_SEED=$((round * 20000 + 1)) HOLDFAST_SEEDS=20000 cargo test --workspace --test kernel no_seed_misleads
jobs HOLDFAST_SEED=$((round * 3000 + 1)) HOLDFAST_SEEDS=3000 cargo test --workspace --test kernel no_seed_lets
leases HOLDFAST_SEEDS=1000 cargo test --workspace --lib no_answer_is_stale
permissions HOLDFAST_SEED=$((round * 100)) HOLDFAST_SEEDS=100 cargo test --workspace --test cluster mounts::permissions
bytes for setup in usual writeback cached; do target/debug/jepsen run --workload bytes --setup \$setup --time 1200 --seed $round --nemesis kill-leader,client-remount,client-take-over || exit; done
grants HOLDFAST_SEED=$((round * 500 + 100)) HOLDFAST_SEEDS=500 cargo test --workspace --lib grants_judge::no_seed
fsx FSX_SEED=$((round * 100)) FSX_OPS=100000 tests/suites/fsx.sh
durability HOLDFAST_SEED=$((round * 240 + 6)) HOLDFAST_SEEDS=240 tests/suites/durability.sh
pjdfstest tests/suites/pjdfstest.sh plain killed hidden
realwork tests/suites/realwork.sh
tokens tests/suites/tokens.sh
power-loss POWER_LOSS=1 tests/suites/realwork.sh postgres sqlite
writeback-power-loss MOUNT_OPTIONS=writeback POWER_LOSS=1 tests/suites/realwork.sh postgres sqlite
writeback-fsx MOUNT_OPTIONS=writeback FSX_SEED=$((round * 100 + 70)) FSX_OPS=30000 tests/suites/fsx.sh
writeback-model MOUNT_OPTIONS=writeback cargo test --workspace --test model
together HOLDFAST_SEED=$((round * 40 + 1)) HOLDFAST_PAUSE_FACTOR=0 HOLDFAST_SEEDS=40 HOLDFAST_ROUNDS=10 cargo test --workspace --test together
disasters HOLDFAST_SEED=$((round * 100)) HOLDFAST_SEEDS=100 tests/run/test.sh -P slow --test replica disasters
owners HOLDFAST_SEED=$((round * 300)) HOLDFAST_SEEDS=300 HOLDFAST_ROUNDS=40 tests/run/test.sh -P slow --test replica careless
weeks HOLDFAST_SEED=$((round * 30)) HOLDFAST_SEEDS=30 HOLDFAST_ROUNDS=40 tests/run/test.sh -P slow --test replica passing_weeks
moments rm -rf target/moments && mkdir target/moments && cd target/moments && PATH=\$OLDPWD/target/debug:\$PATH HOLDFAST_SEED=$round HOLDFAST_ROUNDS=200 python3 -B ../../tests/replica/moments.py
undo HOLDFAST_SEED=$((round * 20 + 3)) HOLDFAST_SEEDS=20 tests/run/test.sh -P slow --ignore-default-filter --test cluster no_mishap what_a_copy
manual tests/suites/machines.sh manual
databases tests/suites/databases.sh 60
remount tests/suites/remount.sh remount 60
remount-kill tests/suites/remount.sh kill 60
deaths tests/suites/deaths.sh 200
outages tests/suites/outages.sh 600 store & tests/suites/outages.sh 600 quorum; quorum=\$?; wait \$! && exit \$quorum
silent-store HOLDFAST_OUTAGE_S=150 tests/run/test.sh --test cluster a_mkdir_in_an_unrelated
shell target/debug/jepsen run --workload shell --fault-time 150 --seed $round --nemesis store-down,kill-majority,client-pause,partition-client,slow-link
shell-alone target/debug/jepsen run --workload shell --fault-time 150 --seed $round --nemesis kill-all --nodes 1
services tests/suites/services.sh
fleet tests/suites/fleet.sh
crowd target/debug/jepsen run --workload all --clients 16 --mounts 12 --time 300 --seed $round --nemesis kill-leader,transfer,partition-client,client-pause,client-kill,client-remount
hand-overs HOLDFAST_HAND_OVERS=100 tests/run/test.sh -P slow --test cluster remount::once
machines tests/suites/machines.sh long
subnet tests/suites/machines.sh subnet
pauses tests/suites/machines.sh pauses
years HOLDFAST_SEED=$round HOLDFAST_ROUNDS=2 tests/suites/machines.sh years
judge for i in 1 2 3; do HOLDFAST_SEED=\$(($round * 3 + i)) tests/suites/machines.sh judge || exit; done
release tests/suites/machines.sh release
real-stores tests/suites/stores.sh
keys tests/suites/keys.sh
samba tests/suites/samba.sh
file-servers tests/suites/file_servers.sh
workspaces HOLDFAST_SEED=$round tests/suites/workspaces.sh
milvus tests/suites/milvus.sh
upgrade tests/suites/upgrade.sh
builders tests/suites/builders.sh 20
container tests/suites/container.sh
python tests/suites/python.sh globs random install programs dist
containers tests/suites/containers.sh
gateway tests/suites/gateway.sh
csi tests/suites/csi.sh
kubernetes tests/suites/kubernetes.sh
kubernetes-lost tests/suites/kubernetes.sh lost
kubernetes-mistakes tests/suites/kubernetes.sh mistakes
kubernetes-upgrade tests/suites/kubernetes.sh upgrade
planted target/debug/jepsen plant --seed $((round * 10 + 1))
sound target/debug/jepsen plant --sound --seed $((round * 10 + 1))
jepsen target/debug/jepsen matrix --hours 0.5 --seed $((round * 1000 + 1))
batches target/debug/jepsen run --workload tree --nemesis slow-disk --mounts 4 --time 600 --seed $round
throttled target/debug/jepsen run --workload register,once,log --nemesis throttle-one,throttle-two,throttle-all --time 600 --seed $round
sandbox target/debug/jepsen run --workload all --nemesis all --setup tokens --mounts 4 --seed $round
sick target/debug/jepsen run --workload all --time 600 --seed $round --nemesis disk-hangs,disk-reads-hang,large-packets,log-blocks,log-blocks-mounts,dns-slow,dns-dead,dns-wrong
unbroken MOUNT_OPTIONS=cache-size=16MiB target/debug/jepsen soak --workload all --nemesis all --setup mixed --mounts 4 --seed $((round * 1000 + 1))
levels MOUNT_OPTIONS=cache-size=16MiB target/debug/jepsen soak --workload all --setup writeback --minutes 60 --seed $((round * 1000 + 1)) --nemesis transfer,partition-leader,partition-client-leader,pause-leader,reset,store-down
inline-posix HOLDFAST_INLINE_MAX=64KiB cargo test --workspace --test posix -- --test-threads=1
inline-fsx HOLDFAST_INLINE_MAX=64KiB FSX_SEED=$((round * 100 + 50)) FSX_OPS=30000 tests/suites/fsx.sh
inline-jepsen HOLDFAST_INLINE_MAX=64KiB target/debug/jepsen matrix --hours 0.5 --seed $((round * 1000 + 501))
failover HOLDFAST_ROUNDS=20 cargo test --workspace --test cluster failover -- --nocapture
directory HOLDFAST_ENTRIES=300000 cargo test --workspace --test cluster large_directory -- --nocapture
extremes HOLDFAST_EXTREMES=3600 cargo test --workspace --test cluster extremes -- --nocapture
model for i in \$(seq 50); do cargo test --workspace --test model || exit; done
fuzz HOLDFAST_FUZZ=30 HOLDFAST_FUZZ_SEED=$((round + 2)) cargo test --workspace --test fuzz
release cargo build --workspace --release --bins
state HOLDFAST_BIN_DIR=\$PWD/target/release target/debug/examples/large_state 1000000
files rm -rf target/files && HOLDFAST_MEMORY_MIB=512 HOLDFAST_CLONES=0 HOLDFAST_TREE_FILES=10000000 SCALE_DIR=target/files tests/suites/scale.sh 10000000 begin make restart join spread wipe stop
scale rm -rf target/scale && HOLDFAST_MEMORY_MIB=512 SCALE_DIR=target/scale tests/suites/scale.sh 10000000
export HOLDFAST_BIN_DIR=\$PWD/target/release HOLDFAST_EXPORT_MIB=20000 cargo test --workspace --test cluster export::changes
listing HOLDFAST_BIN_DIR=\$PWD/target/release HOLDFAST_ENTRIES=1000000 cargo test --workspace --test cluster s3::a_large -- --nocapture
lost HOLDFAST_BIN_DIR=\$PWD/target/release target/debug/examples/lost_state 1000000
load HOLDFAST_BIN_DIR=\$PWD/target/release target/debug/examples/long_load 20
END
}

# Where the last call stopped: the round, and how many of its parts are done.
read -r round done_count 2>/dev/null <"$root/position" || { round=0 done_count=0; }
step tools tests/run/tools.sh
step build tests/run/build.sh
stop_if_failed
while :; do
  mapfile -t lines < <(parts)
  for line in "${lines[@]:done_count}"; do
    if [ "$seconds_max" != 0 ] && [ "$SECONDS" -ge "$seconds_max" ]; then break 2; fi
    name=${line%% *} command=${line#* } before=$failed start=$SECONDS
    # Close the lock's descriptor, so that a process left behind by a part does not hold the lock.
    step "$name" bash -c "$command" 9>&-
    [ "$failed" = "$before" ] && result=passed || result=FAILED
    printf '%s %s %s %6d s %-12s %s\n' "$(date -u +%FT%TZ)" "$commit" "$result" $((SECONDS - start)) "$name" "$command" >>"$report"
    done_count=$((done_count + 1))
    echo "$round $done_count" >"$root/position"
  done
  round=$((round + 1)) done_count=0
  echo "$round 0" >"$root/position"
  [ "$seconds_max" != 0 ] || break
done
tail -n "${#finished[@]}" "$report"
summary
