#!/usr/bin/env bash
# Checks the Python files: ruff reads all of them, and mypy those outside of tests/. ruff.toml lists the few old files
# that are left out, so a new file is checked without being named anywhere. Needs python3 with venv.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

packages=(ruff==0.17.8 mypy==2.5.0)
# Each set of versions has its own directory, because clones of different ages share the tools.
venv=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/python-$(IFS=- && echo "${packages[*]/==/-}")
mkdir -p "$venv"
(
  flock 9
  if [ ! -e "$venv/ready" ]; then
    python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile "${packages[@]}"
    touch "$venv/ready"
  fi
) 9>"$venv/lock"

status=0
"$venv/bin/ruff" check --no-cache || status=1
files=$("$venv/bin/ruff" check --no-cache --show-files)
while read -r file; do
  case ${file#"$(pwd -P)"/} in
    tests/* | */tests/*) ;;
    # One call for each file, because scripts in different folders may have the same name.
    *.py) "$venv/bin/mypy" --strict --follow-imports=silent --cache-dir=/dev/null "$file" || status=1 ;;
  esac
done <<<"$files"
exit "$status"
