#!/usr/bin/env bash
# Real work: git clone, commit, checkout, stash and gc, with git fsck in between. Usage: git.sh DIR
# With GIT_COMMITS, it clones only so many. With GIT_FOLDER, it checks out only that folder and the top level.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
need git git

git -c safe.directory='*' clone --no-local --quiet ${GIT_COMMITS:+--depth "$GIT_COMMITS"} ${GIT_FOLDER:+--sparse} \
  "$repo" "$dir/clone"
cd "$dir/clone"
[ -z "${GIT_FOLDER:-}" ] || git sparse-checkout set "$GIT_FOLDER"
git fsck --full --strict
[ -z "$(git status --porcelain)" ]
git -c user.name=t -c user.email=t@example.invalid commit --quiet --allow-empty -m on-the-mount
git checkout --quiet -b other
echo change >>Cargo.toml
git -c user.name=t -c user.email=t@example.invalid stash --quiet
git stash pop --quiet
git gc --quiet --aggressive --prune=now
git fsck --full --strict
note "$(git count-objects -v | awk '/in-pack/ {print $2}') objects"
cd /
