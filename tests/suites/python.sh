#!/usr/bin/env bash
# The Python package on a real cluster, as an ordinary user. Needs root.
#
#   tests/suites/python.sh [PART...]
#
#   short      (default) tests/suites/python without test_programs*.py, on the library that cargo has built
#   globs      the hundred tests of patterns that `short` leaves out
#   random     the comparison with a local disk, with 200 new seeds
#   dist       `short` on the wheel as `make dist` links it; name it last
#   install    builds the wheel; installs it, and the last commit by a git URL, each into an empty venv
#   programs   pandas, pyarrow, DuckDB, zarr, datasets and torch, while leaders are killed
#
# PYTHON names the interpreter (default: python3); packages that it has are not installed again. WHEEL names
# a wheel that `short` and `programs` test in place of cargo's library. Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
# The nodes are root's, and have no TLS.
export HOLDFAST_METAD_INSECURE=true
# Outside the checkout, which the user may not be able to enter.
top=$(mktemp -d) && chmod 755 "$top" && install -d -o nobody "$top"/{home,objects} || die "no directory for the tests"

# A version manager installs Python in root's home, so the user gets a copy of one that she cannot run.
python=$("${PYTHON:-python3}" -c 'import os, sys; print(os.path.realpath(sys.executable))') || die "no Python"
if ! setpriv --reuid=nobody --regid=nogroup --clear-groups "$python" -c '' 2>/dev/null; then
  cp -a "${python%/bin/*}" "$top/python" || die "Python cannot be copied"
  python=$top/python/bin/${python##*/}
  export LD_LIBRARY_PATH=$top/python/lib
fi

pip() { "$top/$1/bin/pip" --quiet --disable-pip-version-check "${@:2}"; }

as_user() (
  cd "$top/home" && exec setpriv --reuid=nobody --regid=nogroup --clear-groups \
    env PATH="$top/bin:$PATH" MOUNT="$top/mnt" HOME="$top/home" PYTHONDONTWRITEBYTECODE=1 HF_HUB_OFFLINE=1 "$@"
)

volume_make() {
  . "$DEMO_DIR/env"
  export HOLDFAST_META=${HOLDFAST_META%/*}/python
  for meta in "$HOLDFAST_META"{,-other}; do
    holdfast format "$meta" --storage file --bucket "$top/objects" --owner nobody >/dev/null || return
  done
  holdfast config --keep-changes 1h >/dev/null && chown -R nobody "$top/objects" && mkdir "$top"/{mnt,bin} &&
    holdfast mount "$top/mnt" -d -o allow_other --no-bgjob --log "$work/python-mount.log" >/dev/null &&
    install -d -o nobody "$top/mnt/limited" && holdfast quota set /limited --inodes 1000 >/dev/null &&
    cp "$(command -v holdfast)" "$(command -v metad)" "$top/bin" && cp -r "$root/tests/suites/python" "$top/tests" &&
    cp "$root"/docs/use/{python,watch}.md "$top/tests" &&
    "$root/tests/suites/recipes/printed.sh" use/python 'Volume("data")' >"$top/tests/python_page.py" &&
    sed -i 's/Volume("data")/Volume()/' "$top/tests/python_page.py"
}

# Makes the venv `tested`: the package as a wheel would install it, and these beside it.
venv_with() {
  [ -d "$top/tested" ] || "$python" -m venv --system-site-packages "$top/tested" || return
  pip tested install --no-compile pytest==9.2.0 fsspec "$@" ${WHEEL:+"$WHEEL"} || return
  [ -z "${WHEEL:-}" ] || return 0
  local site info
  site=$(echo "$top"/tested/lib/python3*/site-packages) info=$site/holdfast-0.dist-info
  cp -r "$root/client/python/holdfast" "$site" && cp "$bin/libholdfast_python.so" "$site/holdfast/_core.abi3.so" &&
    mkdir -p "$info" && printf 'Name: holdfast\nVersion: 0\n' >"$info/METADATA" &&
    { echo '[fsspec.specs]' && sed -n '/fsspec.specs/{n;s/"//g;p}' "$root/client/python/pyproject.toml"; } \
      >"$info/entry_points.txt"
}

pytest() { as_user timeout --foreground "${TIMEOUT:-1800}" "$top/tested/bin/python" -m pytest -q -p no:cacheprovider --tb=short --maxfail=20 -o faulthandler_timeout=120 "$@"; }

# own_tests WHICH: an expression for pytest's -k.
own_tests() { venv_with && pytest "$top/tests" --ignore-glob "$top/tests/test_programs*" -k "$1"; }

programs() {
  venv_with pandas pyarrow polars duckdb zarr datasets torch || return
  killer_start
  pytest "$top"/tests/test_programs*.py
  local status=$?
  killer_stop
  [ "$status" = 0 ] && leaders_died 3
}

# installs VENV WHAT: pip installs WHAT into an empty venv, where the example of the manual then runs.
installs() {
  "$python" -m venv "$top/$1" && (cd "$top" && pip "$1" install "$2") &&
    as_user "$top/$1/bin/python" "$top/tests/python_page.py"
}

dist_wheel() {
  "$root/deploy/dist/build.sh" wheel "$top/dist" && rm -rf "$top/tested" &&
    WHEEL=$(echo "$top"/dist/*.whl) own_tests 'not edge_cases'
}

install_both() {
  export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}
  "$python" -m venv "$top/builder" && pip builder wheel --no-deps -w "$top/wheels" "$root/client/python" &&
    installs from-wheel "$top"/wheels/holdfast-*-abi3-*.whl &&
    installs from-git "git+file://$root#subdirectory=client/python"
}

cluster_start
trap 'holdfast umount "$top/mnt" >/dev/null; cluster_stop; rm -rf --one-file-system "$top"' EXIT
volume_make || die "no volume for the tests"
for part in "${@:-short}"; do
  case $part in
    short) check "the package's own tests, fsspec's, and the examples of the manual" own_tests 'not edge_cases' ;;
    globs) check "fsspec's tests of patterns" own_tests edge_cases ;;
    random) HOLDFAST_SEED=${HOLDFAST_SEED:-$RANDOM} HOLDFAST_SEEDS=${HOLDFAST_SEEDS:-200} check "random calls" own_tests like_local ;;
    dist) check "the wheel that Zig links" dist_wheel ;;
    programs) check "real programs, while leaders are killed" programs ;;
    install) check "pip installs the wheel, and a git URL" install_both ;;
    *) die "$part: no such part; see the head of $0" ;;
  esac
done
finish
