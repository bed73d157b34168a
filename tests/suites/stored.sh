#!/usr/bin/env bash
# Opens what earlier releases have stored, with the programs of this checkout: objects, backups, replicas, stages, dumps
# and more. The fixtures are in tests/fixtures/stored-*.tar.xz, and stored/open.sh has the steps. Needs root.
#
#   tests/suites/stored.sh [FIXTURE...]     such as a9cecf5d-staged; default: all
#
# Ends with "N passed, N failed". The files and logs of a fixture that has failed stay in target/suites/stored.
# shellcheck source=tests/suites/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
programs=$(realpath "${HOLDFAST_BIN_DIR:-$bin}")
# Only a fixture that hangs reaches this limit, in seconds.
limit=${TIMEOUT:-600}

# opens FIXTURE: the part of its name behind the commit is its kind.
opens() {
  local dir=$work/$1
  mkdir "$dir"
  # Fixtures share equal objects as hard links, and each gets its own copy.
  cp -a --no-preserve=links "$work/unpacked/$1" "$dir/holdfast-released" || return
  if ! timeout --signal KILL "$limit" "$root/tests/suites/stored/isolate.sh" "$dir" "$programs" \
    /tmp/tests/suites/stored/open.sh "${1#*-}" >"$dir/steps.log" 2>&1; then
    tail -n 15 "$dir"/*.log
    return 1
  fi
  remove "$dir"
}

# Three at a time, because each waits for elections.
open_all() {
  local fixture
  for fixture; do
    [ "$(jobs -rp | wc -l)" -lt 3 ] || wait -n
    check "$fixture" opens "$fixture" &
  done
  wait
}

# `init` makes its mount points immutable.
remove() {
  chattr -f -i "$1"/{,*/}holdfast-released/*/mnt/data
  rm -rf "$1"
}

remove "$work"
mkdir -p "$work/unpacked"
for archive in "$root"/tests/fixtures/stored-*.tar.xz; do
  tar --xattrs --numeric-owner -C "$work/unpacked" -xf "$archive" || die "$archive does not unpack"
done
[ $# != 0 ] || set -- "$work"/unpacked/*
open_all "${@##*/}" | tee "$work/results"
rm -r "$work/unpacked"
passed=$(grep -c '^suites: .* \.\.\. ok ' "$work/results")
printf '%d passed, %d failed\n' "$passed" $(($# - passed))
[ "$passed" = $# ]
