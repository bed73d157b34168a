# shellcheck shell=bash
# Real object stores on loopback, for tests/suites/stores.sh, which sources this file. No store sends telemetry.
#
# Each KIND has the functions install_KIND, create_KIND (once, with the buckets `home` and `far`), serve_KIND (starts
# the process named `front`, which answers requests), and fill_KIND and free_KIND if it can report that it is full.
# They use $store, an empty directory, and set $url and $flags.

conda_prefix=$tools/stores
PATH=$PATH:$conda_prefix/bin:/usr/sbin
# Garage accepts only keys of this form.
export AWS_ACCESS_KEY_ID=GK00000000000000000000beef
AWS_SECRET_ACCESS_KEY=$(printf holdfast | sha256sum | cut -c1-64)
export AWS_SECRET_ACCESS_KEY WEBDAV_USER=holdfast WEBDAV_PASSWORD=a-test-password NO_PROXY=127.0.0.1 no_proxy=127.0.0.1
# Of the running processes, by name.
declare -A store_pids=()

from_debian() {
  command -v "$1" >/dev/null || DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${@:2}"
}

from_conda() {
  command -v "$1" >/dev/null && return
  command -v micromamba >/dev/null || { say "$1 is missing: install it, or micromamba, which fetches it"; return 1; }
  local verb=create
  [ ! -d "$conda_prefix/conda-meta" ] || verb=install
  micromamba "$verb" --yes --quiet --prefix "$conda_prefix" --channel conda-forge "$2"
}

# within SECONDS COMMAND...: repeats the command until it succeeds.
within() {
  local deadline=$((SECONDS + $1))
  until "${@:2}" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { say "no success within $1 s: ${*:2}"; return 1; }
    sleep 0.2
  done
}

# Sets $ports to eight free ports. They are below those of other tests, and those that the kernel gives to clients.
choose_ports() {
  local port
  ports=()
  for port in $(shuf --input-range 9600-10199 --head-count 50); do
    if ! (: <>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then ports+=("$port"); fi
    [ ${#ports[@]} -lt 8 ] || break
  done
  url=http://127.0.0.1:${ports[0]}
}

# launch NAME COMMAND...: starts a process in a group of its own.
launch() {
  setsid "${@:2}" >>"$store/$1.log" 2>&1 </dev/null &
  store_pids[$1]=$!
}

# crash NAME...: kills these processes and their children.
crash() {
  local name
  for name in "$@"; do
    kill -KILL -- "-${store_pids[$name]}" 2>/dev/null
    wait "${store_pids[$name]}" 2>/dev/null
    unset "store_pids[$name]"
  done
}

# The store's data is on a small disk in memory, which a test can fill.
make_disk() { mkdir "$store/data" && mount -t tmpfs -o "size=$1" holdfast-store "$store/data"; }
fill_disk() { ! cat /dev/zero 2>/dev/null >"$store/data/ballast"; }
free_disk() { rm "$store/data/ballast"; }

remove_store() {
  crash "${!store_pids[@]}"
  if mountpoint -q "$store/data"; then umount "$store/data"; fi
}

# signed PATH [ARGUMENT...]: a request to S3 by curl.
signed() {
  curl --fail --silent --show-error --max-time 60 --aws-sigv4 "aws:amz:us-east-1:s3" \
    --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
    "${@:2}" "$url/$1"
}

answers() { curl --silent --max-time 5 --output /dev/null "$@"; }

make_buckets() {
  flags=(--storage s3)
  within 60 signed home --request PUT && within 60 signed far --request PUT
}

# ---- Apache's mod_dav ------------------------------------------------------------------------------------------------

install_apache() { from_debian apache2 apache2-bin; }

create_apache() {
  local module
  flags=(--storage webdav)
  make_disk 400m && mkdir -p "$store"/data/{home,'far/Büro daten',locks} && chown -R www-data: "$store/data" || return
  printf '%s:{SHA}%s\n' "$WEBDAV_USER" "$(printf %s "$WEBDAV_PASSWORD" | openssl sha1 -binary | base64)" >"$store/users"
  for module in mpm_event auth_basic authn_core authn_file authz_core authz_user dav dav_fs; do
    echo "LoadModule ${module}_module /usr/lib/apache2/modules/mod_$module.so"
  done >"$store/httpd.conf"
  cat >>"$store/httpd.conf" <<END
Listen 127.0.0.1:${ports[0]}
ServerName 127.0.0.1
DocumentRoot $store/data
DavLockDB $store/data/locks/db
ErrorLog $store/errors.log
PidFile $store/httpd.pid
User www-data
Group www-data
<Location />
  AuthType Basic
  AuthName holdfast
  AuthUserFile $store/users
  Require user $WEBDAV_USER
  Dav On
</Location>
END
  serve_apache
}

serve_apache() {
  rm -f "$store/httpd.pid"
  launch front apache2 -DFOREGROUND -d "$store" -f httpd.conf
  within 30 answers "$url"
}

fill_apache() { fill_disk; }
free_apache() { free_disk; }

# ---- Ceph: a monitor, an OSD and a gateway ---------------------------------------------------------------------------

install_ceph() { from_debian radosgw ceph-mon ceph-osd radosgw; }

configure_ceph() {
  cat >"$CEPH_CONF" <<END
[global]
fsid = $1
mon_host = v2:127.0.0.1:${ports[1]}
public_addr = 127.0.0.1
ms_bind_msgr1 = false
ms_mon_client_mode = crc
auth_client_required = none
auth_cluster_required = none
auth_service_required = none
run_dir = $store
crash_dir = $store
log_file = $store/\$name.log
osd_crush_chooseleaf_type = 0
osd_pool_default_size = 1
osd_pool_default_pg_num = 1
osd_pool_default_pgp_num = 1
osd_pool_default_pg_autoscale_mode = off
[mon]
mon_data = $store/mon
mon_cluster_log_file = $store/cluster.log
mon_data_avail_crit = 0
paxos_propose_interval = 0.02
[osd]
osd_data = $store/data
bluestore_block_size = 2147483648
# Each read goes to the disk, where a test may have damaged the object.
bluestore_default_buffered_read = false
[client.gateway]
rgw_data = $store
rgw_frontends = beast endpoint=127.0.0.1:${ports[0]}
rgw_thread_pool_size = 24
rgw_bucket_quota_ttl = 0
END
}

create_ceph() {
  local id
  id=$(</proc/sys/kernel/random/uuid)
  export CEPH_CONF=$store/ceph.conf
  configure_ceph "$id"
  mkdir "$store"/{mon,data}
  monmaptool --create --fsid "$id" --addv only "[v2:127.0.0.1:${ports[1]}]" "$store/map" || return
  ceph-mon --id only --mkfs --monmap "$store/map" || return
  launch monitor ceph-mon --id only --foreground --public-addr "v2:127.0.0.1:${ports[1]}"
  timeout 120 ceph osd new "$id" && ceph-osd --id 0 --mkfs --osd-uuid "$id" || return
  launch osd ceph-osd --id 0 --foreground
  serve_ceph || return
  radosgw-admin user create --uid holdfast --display-name Holdfast --access-key "$AWS_ACCESS_KEY_ID" \
    --secret "$AWS_SECRET_ACCESS_KEY" >/dev/null && make_buckets
}

serve_ceph() {
  launch front radosgw --name client.gateway --foreground
  within 180 answers --fail "$url"
}

fill_ceph() {
  radosgw-admin quota set --quota-scope bucket --bucket home --max-size 1024 &&
    radosgw-admin quota enable --quota-scope bucket --bucket home
}
free_ceph() { radosgw-admin quota disable --quota-scope bucket --bucket home; }

# ---- MinIO -----------------------------------------------------------------------------------------------------------

install_minio() { from_conda minio minio-server; }
create_minio() { make_disk 600m && serve_minio && make_buckets; }

serve_minio() {
  launch front env MINIO_ROOT_USER="$AWS_ACCESS_KEY_ID" MINIO_ROOT_PASSWORD="$AWS_SECRET_ACCESS_KEY" MINIO_BROWSER=off \
    MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off \
    minio server --certs-dir "$store/certs" --address "${url#*//}" "$store/data"
  within 60 answers --fail "$url/minio/health/cluster"
}

fill_minio() { fill_disk; }
free_minio() { free_disk; }

# ---- SeaweedFS. When it is full, it answers only 500 -----------------------------------------------------------------

install_seaweedfs() { from_conda weed seaweedfs; }
create_seaweedfs() { mkdir "$store/data" && serve_seaweedfs && make_buckets; }

# It takes its keys from the environment.
serve_seaweedfs() {
  launch front env --chdir "$store" weed -logtostderr server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 \
    -master.telemetry=false -master.volumeSizeLimitMB=100 -volume.max=100 -filer -s3 -s3.port.iceberg=0 \
    -s3.port="${ports[0]}" -s3.port.grpc="${ports[1]}" -master.port="${ports[2]}" -master.port.grpc="${ports[3]}" \
    -volume.port="${ports[4]}" -volume.port.grpc="${ports[5]}" -filer.port="${ports[6]}" \
    -filer.port.grpc="${ports[7]}" -filer.localSocket=filer.socket -s3.localSocket=s3.socket
  within 90 answers "$url"
}

# ---- Garage ----------------------------------------------------------------------------------------------------------

install_garage() { from_conda garage garage; }

create_garage() {
  local bucket
  flags=(--storage s3 --region garage)
  export GARAGE_CONFIG_FILE=$store/garage.toml
  cat >"$GARAGE_CONFIG_FILE" <<END
replication_factor = 1
data_dir = "$store/data"
data_fsync = true
metadata_dir = "$store/metadata"
metadata_fsync = true
rpc_secret = "$AWS_SECRET_ACCESS_KEY"
rpc_bind_addr = "127.0.0.1:${ports[1]}"
rpc_public_addr = "127.0.0.1:${ports[1]}"
s3_api = { api_bind_addr = "127.0.0.1:${ports[0]}", s3_region = "garage" }
END
  serve_garage && within 30 garage status || return
  garage layout assign --zone only --capacity 2G "$(garage node id --quiet | cut -d@ -f1)" || return
  garage layout apply --version 1 && garage key import --yes "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" || return
  for bucket in home far; do
    garage bucket create $bucket && garage bucket allow --read --write --key "$AWS_ACCESS_KEY_ID" $bucket || return
  done
}

serve_garage() {
  launch front garage server
  within 60 answers "$url"
}

fill_garage() { garage bucket set-quotas home --max-size 1KiB; }
free_garage() { garage bucket set-quotas home --max-size none; }
