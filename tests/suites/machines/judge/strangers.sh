# shellcheck shell=bash disable=SC2154,SC2016
# The judge's steps in which somebody wants more than is theirs: a local user, the thief of a client, a proxy's visitor.

# ---- a curious user --------------------------------------------------------------------------------------------------

# They are put together inside of the machines, so that no command line has them.
private_name=hidden-name
private_content=hidden-content

# hide_files MACHINE DIR: an inline file, one with an object, one in the trash, and a link, all closed to others.
hide_files() {
  at "$1" "word=hidden; umask 077; mkdir -p $2/private; cd $2/private"'
    for size in 1 20000 2; do
      for _ in $(seq $size); do echo $word-content; done | dd of=$word-name-$size conv=fsync status=none
    done
    rm $word-name-2
    ln -sf $word-name-1 link'
}

# snoop USER MACHINE VOLUME...
snoop() { inside "$2" runuser -u "$1" -- bash -s "${@:3}" <"$root/tests/suites/machines/snoop.sh" >"$machines/snooped"; }
has_snooped() { grep --text -m 3 "$@" "$machines/snooped" | cut -c 1-200 | grep --text .; }

# keeps_private MACHINE VOLUME...: the same search by root proves that it can find the files.
keeps_private() {
  snoop nobody "$@" || return 1
  ! has_snooped -e "$private_name" -e "$private_content" || verdict "an ordinary user of $1 finds these" || return 1
  snoop root "$@" && has_snooped "$private_name" && has_snooped "$private_content" && return
  verdict "not even root of $1 finds the private files"
}

# On the spare machine, each of these makes a volume `local` with private files, with the defaults of the manual.
with_directory_bucket() {
  at "$spare" ': >trial.log
    holdfast init local --dir /srv/trial/home --bucket /srv/trial/objects >trial.log 2>&1 &
    until grep -q HOLDFAST_ENV_FILE trial.log; do kill -0 $!; sleep 0.1; done' &&
    hide_files "$spare" /srv/trial/home/mnt/local &&
    at "$spare" 'HOLDFAST_ENV_FILE=/srv/trial/home/client.env holdfast backup local'
}
local_meta=holdfast://127.0.0.1:9460/local
with_plain_node() {
  at "$spare" "cd /srv/trial; mkdir mnt; mkdir -m 700 closed
    metad --id 1 --peers 1=127.0.0.1:9460 --data-dir closed/node --init >closed/node.log 2>&1 &
    holdfast cluster wait $local_meta
    holdfast format $local_meta --bucket /srv/trial/closed/objects
    holdfast mount $local_meta mnt -d -o allow_other" && hide_files "$spare" /srv/trial/mnt
}
with_import() {
  with_plain_node && hide_files "$spare" /srv/trial/homes &&
    at "$spare" "rm /srv/trial/homes/private/link; holdfast import $local_meta /homes --bucket /srv/trial/homes"
}

end_trial() {
  at "$spare" '[ ! -d /srv/trial/mnt ] || holdfast umount /srv/trial/mnt
    pkill --oldest --exact "holdfast|metad"
    while pgrep --exact "holdfast|metad" >/dev/null; do sleep 0.1; done
    rm -rf --one-file-system /srv/trial'
}

trial_keeps_private() { at "$spare" 'install -d /srv/trial' && "$1" && keeps_private "$spare" local && end_trial; }

step_curious_user() { each trial_keeps_private with_directory_bucket with_import; }

# Holds after any steps.
is_private() {
  local volume machine
  for volume in "${volumes[@]}"; do hide_files client1 "/mnt/$volume" || return 1; done
  at meta1 'holdfast snapshot /mnt/data --label auto --keep 7; holdfast backup data' || return 1
  for machine in meta1 client1; do keeps_private "$machine" "${volumes[@]}" || return 1; done
}

# ---- a stolen client -------------------------------------------------------------------------------------------------

as_thief() { at "$spare" "export HOLDFAST_ENV_FILE=/root/kept/client.env; $s3_key; $1"; }
is_denied() { ! as_thief "$1" || verdict "the thief of a client can run: $1"; }

# Holds after any steps. The thief has the files of client1, and no grant for the volume `theirs`.
is_confined() {
  with_store_keys meta1 "holdfast format theirs --storage s3 --bucket $store/my-bucket" && keep_certificate client1 &&
    as_thief 'mkdir -p loot; holdfast mount data loot -d; ls loot >/dev/null; holdfast umount loot' &&
    each is_denied 'holdfast '{'status theirs','dump theirs','backup theirs','mount theirs loot -d'} \
      'holdfast '{'config data --trash-days 0','destroy theirs --confirm theirs','gc theirs --delete'} \
      'holdfast '{'access open','access grant theirs client1','invite --client other --revoke --force'} \
      "holdfast format mine --storage s3 --bucket $store/my-bucket" &&
    eventually at meta1 'holdfast destroy theirs --confirm theirs'
}

step_limited_client() {
  at meta1 'mkdir -p /mnt/data/reports; echo text >/mnt/data/reports/may' &&
    invite_guest "$spare" '--volume data --subdir /reports --read-only' &&
    at "$spare" 'holdfast join shared/invitation; test "$(ls /mnt)" = data; test "$(ls /mnt/data)" = may' || return 1
  ! at "$spare" 'touch /mnt/data/june' || verdict "a client writes with a read-only grant" || return 1
  at "$spare" 'holdfast leave --yes' && has_no_traces "$spare" || return 1
  ! at meta1 "holdfast access list | grep $spare" || verdict "the grant of $spare has outlasted its leave"
}

step_lost_grant() {
  at meta1 'holdfast access revoke data client1' && eventually refused '' at client1 'touch /mnt/data/refused' &&
    notices client1 "its mount has lost its grant" mount-refused &&
    at meta1 'holdfast access grant data client1' && eventually sync_files client1 data
}

# ---- a proxy ---------------------------------------------------------------------------------------------------------

# as_proxy VOLUME COMMAND: with the user and the view of that process.
as_proxy() {
  at meta1 "pid=\$(systemctl show --property MainPID --value holdfast-proxy@$1)
    nsenter --target \$pid --mount setpriv --bounding-set -all --init-groups \
      --reuid \$(ps -o user:32= \$pid) --regid \$(ps -o group:32= \$pid) $2"
}

# serves_token VOLUME
serves_token() {
  at meta1 "mkdir -p work; install -d -o 1700 /mnt/$1/job; head -c 300000 /dev/urandom >sent
    holdfast token create /mnt/$1/job --for 1h --capacity 1GiB >token
    holdfast mount --token-file token work -d; dd if=sent of=work/result conv=fsync; holdfast umount work
    cmp sent /mnt/$1/job/result; holdfast token revoke token"
}

sees_no_secret() {
  local file
  as_proxy "$1" "cat /run/holdfast-proxy/$1/ca.pem" >/dev/null || return 1
  for file in /etc/holdfast/{setup/authority/ca.key,node.key,secrets.key} /var/lib/holdfast/IDENTITY /etc/shadow \
    "/mnt/$1/job/result"; do
    ! as_proxy "$1" "cat $file" >/dev/null || verdict "the proxy of volume $1 reads $file" || return 1
  done
}

# The volume `near` is in a directory, which only root can use.
step_proxy() {
  with_store_keys meta1 "$(init_command data) --proxy; holdfast init near --proxy" &&
    each serves_token data near && each sees_no_secret data near || return 1
  [ "$(as_proxy data 'id -u')" != 0 ] || verdict "the proxy runs as root" || return 1
  at meta1 'holdfast cert proxy meta1.example.net --days 20 --dir /etc/holdfast/setup/authority
    systemctl reload holdfast-proxy@data; systemctl start holdfast-renew
    openssl x509 -in /run/holdfast-proxy/data/proxy.pem -checkend $((365 * 86400))
    systemctl disable --now holdfast-proxy@data' && eventually at meta1 'holdfast detach near --destroy --yes'
}
