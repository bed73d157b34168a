# shellcheck shell=bash disable=SC2154,SC2016
# A run of tests/suites/machines.sh, which sources this file: every shell block of docs/start, docs/use and
# docs/operate, as printed.
#
#   tests/suites/machines.sh manual [PAGE...]     such as use/quotas; default: all. KEEP=1 leaves the last one's machines
#   tests/suites/machines.sh manual --sample      a quarter of the pages, and those that the last commits have changed
#
# Each page begins with a new copy of one installation. meta1 has run `holdfast init data`, and meta2, meta3 and client1
# have joined. Each other machine that the page names has only the package. All have the users ann and bob, who are in
# the group team, and root reaches all by ssh. The blocks run in order, as root on meta1. Those of one user and machine
# share exported variables and the working directory, as in a terminal. The dots after AWS_ACCESS_KEY_ID= and
# AWS_SECRET_ACCESS_KEY= become the test's credentials, and nothing else provides any.
#
# Marks are comments on the lines before a block, which the reader does not see:
#
#   <!-- not run: REASON -->          the block cannot run on these machines
#   <!-- on: [USER@]MACHINE -->       where it runs
#   <!-- given: COMMANDS -->          makes the situation that the text describes, as root and with credentials. Never a
#                                     step that the reader needs. Also `given on MACHINE:`.
#   <!-- lost: MACHINE... -->         destroys these machines, and boots new ones of the same names
#   <!-- replace: TEXT => WORD -->    a value that the reader fills in. The machine's shell expands WORD.
#   <!-- answer: TEXT -->             what the reader types at a question
#   <!-- background -->               the block runs until it is stopped
#   <!-- status: N -->                its exit code, if that is not 0
#   <!-- then: COMMANDS -->           must succeed within a minute afterwards. Also `then on MACHINE:`.
#   <!-- file: PATH -->               the block has no commands, and is appended to this file
#   <!-- machines: new -->            below the title: the page begins without an installation

installed=(meta1 meta2 meta3 client1)
buckets=(my-bucket far-bucket old-bucket new-bucket export-bucket)

# ---- the machines ----------------------------------------------------------------------------------------------------

# Adds a layer to the image, so that the disks of the machines have only what differs, and are quick to copy.
prepare_image() {
  mkdir -p "$machines"/layer/{changes,work,root}
  unshare --mount bash -euc 'mount -t overlay overlay -o "lowerdir=$1,upperdir=$0/changes,workdir=$0/work" "$0/root"
    cp "$2" "$0/root/root/"
    chroot "$0/root" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin bash -euc "$3"' \
    "$machines/layer" "$machines_image" "$machines/shared/holdfast_0_amd64.deb" '
    dpkg --install /root/holdfast_0_amd64.deb >/dev/null
    groupadd team
    for user in ann bob; do useradd --create-home --shell /bin/bash --groups team "$user"; done
    mkdir -p -m 700 /root/.ssh
    ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519
    cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
    echo "StrictHostKeyChecking accept-new" >/root/.ssh/config' || return 1
  echo "$machines/layer/changes:$machines_image" >"$machines/layers"
}

# Puts the disks and the buckets of a stopped installation into $machines/saved.
save_installation() {
  local name
  start_over new "${installed[@]}" || return 1
  inside meta1 bash -euo pipefail -c "$s3_key"'
    holdfast init data --storage s3 --bucket http://minio.example.net:9000/my-bucket
    for node in meta2.example.net meta3.example.net; do holdfast invite $node | ssh $node holdfast join -; done
    holdfast invite --client client1 | ssh client1.example.net holdfast join -
    scp -rpq /etc/holdfast/setup meta2.example.net:/etc/holdfast/' || return 1
  becomes_healthy || return 1
  for name in "${installed[@]}"; do inside "$name" systemctl stop holdfast@data holdfast-upkeep || return 1; done
  all_nodes systemctl stop metad && power_off "${installed[@]}" && mkdir "$machines/saved" || return 1
  for name in "${installed[@]}"; do
    within 30 is_detached "$name" && mv "$machines/$name/disk.ext4" "$machines/saved/$name" || return 1
  done
  cp -a "$machines/objects" "$machines/saved/"
}
is_detached() { [ -z "$(losetup --associated "$machines/$1/disk.ext4")" ]; }

becomes_healthy() {
  local name
  for name in "${installed[@]}"; do within 120 is_mounted "$name" || return 1; done
  within 120 inside meta1 holdfast doctor || inside meta1 holdfast doctor
}

# start_over new|installed MACHINE...: replaces all machines and the S3 server.
start_over() {
  local name
  for name in "${!machines_known[@]}"; do
    [ ! -e "$machines/$name/disk.ext4" ] || destroy "$name" || return 1
  done
  [ ! -e "$machines/minio.pid" ] || stop_s3
  rm -rf "$machines"/objects*
  if [ "$1" = installed ]; then
    cp -a "$machines/saved/objects" "$machines/"
    for name in "${installed[@]}"; do cp --sparse=always "$machines/saved/$name" "$machines/$name/disk.ext4"; done
  fi
  mkdir -p "${buckets[@]/#/$machines/objects/}"
  start_s3 && power_on "${@:2}" && { [ "$1" = new ] || becomes_healthy; }
}

stop_s3() {
  local pid
  pid=$(cat "$machines/minio.pid")
  kill -KILL "$pid"
  tail --pid "$pid" --sleep-interval 0.05 --follow /dev/null
}

# start_for FILE: boots what this page needs.
start_for() {
  local state=installed needed=("${installed[@]}") name
  if grep -qxF '<!-- machines: new -->' "$1"; then
    state=new
    needed=(meta1)
  fi
  for name in "${!machines_known[@]}"; do
    [[ $name = minio || " ${needed[*]} " = *" $name "* ]] && continue
    if grep -qE "\b$name\.example\.net|^ *<!-- [a-z]+ ?(on)?:? ([a-z]+@)?$name\b" "$1"; then needed+=("$name"); fi
  done
  start_over "$state" "${needed[@]}"
}

# ---- one block -------------------------------------------------------------------------------------------------------

# in_terminal [USER@]MACHINE COMMANDS [ANSWERS]: runs them with what the earlier blocks have left there.
in_terminal() {
  local user=root commands=$'cd; [ ! -e ~/.terminal ] || . ~/.terminal; set -euo pipefail\n'$2
  [[ $1 != *@* ]] || user=${1%@*}
  local as_user=(inside "${1#*@}" runuser --user "$user" -- env SHELL=/bin/bash)
  if [ -n "${3:-}" ]; then
    printf %s "$3" | "${as_user[@]}" timeout 300 script --quiet --return --command "$commands" /dev/null
  else
    "${as_user[@]}" timeout 300 bash -c "$commands" </dev/null
  fi
}
keep_terminal='status=$?; { declare -px; printf "cd %q\n" "$PWD"; } >~/.terminal; exit $status'

# behind_the_scenes MACHINE MARK: runs the commands of `given` or `then`.
behind_the_scenes() {
  local machine=$1
  [[ ! $2 =~ ^[a-z]+\ on\ ([a-z0-9]+): ]] || machine=${BASH_REMATCH[1]}
  in_terminal "$machine" "$s3_key; ${2#*: }"
}

stays_alive() {
  local pid
  in_terminal "$@" &
  pid=$!
  disown
  sleep 3
  kill -0 "$pid"
}

# run_block LANGUAGE TEXT MARK...
run_block() {
  local language=$1 text=$2 place=meta1 file='' answers='' wanted=0 is_background='' checks=() status=0
  local mark value names
  shift 2
  for mark; do [[ $mark != 'on: '* ]] || place=${mark#on: }; done
  for mark; do
    echo "<!-- $mark -->"
    case $mark in
      'on: '*) ;;
      'given: '* | 'given on '*) behind_the_scenes "${place#*@}" "$mark" || return 1 ;;
      'then: '* | 'then on '*) checks+=("$mark") ;;
      'lost: '*)
        read -ra names <<<"${mark#lost: }"
        destroy "${names[@]}" && power_on "${names[@]}" || return 1
        ;;
      'replace: '*' => '*)
        value=$(in_terminal "${place#*@}" "printf %s \"${mark#* => }\"") || return 1
        mark=${mark#replace: }
        text=${text//"${mark%% => *}"/"$value"}
        ;;
      'answer: '*) answers+=${mark#answer: }$'\n' ;;
      'status: '*) wanted=${mark#status: } ;;
      'file: '*) file=${mark#file: } ;;
      background) is_background=yes ;;
      *) echo "no such mark"; return 1 ;;
    esac
  done

  for value in ${s3_key#export }; do text=${text//"${value%=*}=..."/$value}; done
  printf '%s# %s' "$place" "$text"
  if [ -n "$file" ]; then
    printf %s "$text" | inside "${place#*@}" tee --append "$file" >/dev/null || status=$?
  elif [ "$language" != sh ]; then
    echo "a block of $language needs the mark file"
    return 1
  elif [ -n "$is_background" ]; then
    stays_alive "$place" "$text" || status=$?
  else
    in_terminal "$place" "$text$keep_terminal" "$answers" || status=$?
  fi
  [ "$status" = "$wanted" ] || { echo "the exit code is $status, and not $wanted"; return 1; }

  for mark in "${checks[@]}"; do
    within 60 behind_the_scenes "${place#*@}" "$mark" || behind_the_scenes "${place#*@}" "$mark" || return 1
  done
}

# ---- the pages -------------------------------------------------------------------------------------------------------

# run_page FILE: boots machines only if a block needs them, and stops at the first failure.
run_page() {
  local lines line number=0 marks=() language='' margin text is_started=''
  mapfile -t lines <"$1"
  for line in "${lines[@]}"; do
    number=$((number + 1))
    if [ -z "$language" ]; then
      if [[ $line =~ ^\ *\<!--\ (.*)\ --\>$ ]]; then
        [ "${BASH_REMATCH[1]}" = 'machines: new' ] || marks+=("${BASH_REMATCH[1]}")
      elif [[ $line =~ ^(\ *)\`\`\`([a-z]+)$ ]]; then
        margin=${#BASH_REMATCH[1]}
        language=${BASH_REMATCH[2]}
        text=
      elif [ ${#marks[@]} != 0 ]; then
        echo "$1:$number: marks without a block"
        return 1
      fi
    elif [[ ! $line =~ ^\ *\`\`\`$ ]]; then
      text+=${line:margin}$'\n'
    else
      if [[ ${marks[*]} != *'not run: '?* && ($language = sh || ${#marks[@]} != 0) ]]; then
        [ -n "$is_started" ] || start_for "$1" || return 1
        is_started=yes
        run_block "$language" "$text" "${marks[@]}" || { echo "$1:$number: this block has failed"; return 1; }
      fi
      language=
      marks=()
    fi
  done
}

# with_log NAME COMMAND...: its output stays in target/suites, and its end is shown after a failure.
with_log() {
  local log=$work/${MACHINES_SET:-manual}/$1.log
  mkdir -p "${log%/*}"
  "${@:2}" >"$log" 2>&1 </dev/null || { tail -n 40 "$log"; false; }
}

# sample_of PAGE...: prints every fourth page, from one that the commit's hash chooses, and the pages that the last
# commits have changed.
sample_of() {
  local commits_max=10 number changed page
  number=$((16#$(git -C "$root" rev-parse HEAD | cut -c 1)))
  changed=$(git -C "$root" log --max-count "$commits_max" --name-only --format=)
  for page; do
    if ((number++ % 4 == 0)) || grep -qxF "docs/$page" <<<"$changed"; then echo "$page"; fi
  done
}

# run_manual [PAGE... | --sample]
run_manual() {
  local pages=("$@") page
  [[ $# != 0 && $1 != --sample ]] || mapfile -t pages < <(cd "$root/docs" && printf '%s\n' {start,use,operate}/*.md)
  [ "${1:-}" != --sample ] || mapfile -t pages < <(sample_of "${pages[@]}")
  check "there are pages" test "${#pages[@]}" != 0
  check "the package" make_package
  check "an image with the package" prepare_image
  check "an installation" with_log installation save_installation
  [ "$failed" = 0 ] || return
  for page in "${pages[@]%.md}"; do check "$page" with_log "$page" run_page "$root/docs/$page.md"; done
}
