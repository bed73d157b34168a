#!/usr/bin/env bash
# Installs the servers that tests/stores uses below target/tools, in fixed versions: Azurite (Azure Blob, by npm) and
# WsgiDAV (WebDAV, by pip). S3 needs no installation. Does nothing if they are installed.
# Needs Python 3.15 and Node.js 26.
set -euo pipefail
link=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/target/tools

python_packages=(wsgidav==4.4.1 cheroot==11.1.2)
azurite=azurite@3.38.0

versions="${python_packages[*]} $azurite"
# All clones share the installation. Each set of versions has its own directory.
tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/stores-$(cksum <<<"$versions" | cut -d' ' -f1)
mkdir -p "${tools%/*}" "${link%/*}"
exec 9>"$tools.lock"
flock 9
rm -rf "$link"
ln -s "$tools" "$link"
stamp=$tools/installed
if [ "$(cat "$stamp" 2>/dev/null)" = "$versions" ]; then exit 0; fi

started=$SECONDS
rm -rf "$tools"
mkdir -p "$tools"
python3 -m venv "$tools/venv"
"$tools/venv/bin/pip" install --quiet --disable-pip-version-check --no-cache-dir "${python_packages[@]}"

npm install --prefix "$tools/azurite" \
  --omit=dev --omit=optional --no-audit --no-fund --no-update-notifier --loglevel=error "$azurite"

printf '%s\n' "$versions" >"$stamp"
printf 'servers of object stores installed below %s (%d s, %s)\n' "$tools" $((SECONDS - started)) "$(du -sh "$tools" | cut -f1)"
