# shellcheck shell=bash
# The procedures of years.sh for a second region. Once there is a replica, it must live through all later ones.

far_bucket= replicas_count=0

# The replica has a key of its own, which outlasts `do_store_key`.
replica_is_added() {
  operator "AWS_ACCESS_KEY_ID=HOLDFASTTESTACCESSFAR holdfast replica add data far --storage s3 \
      --bucket http://minio.example.net:9000/$far_bucket --option verify_puts=true
    holdfast replica wait data far --timeout 240"
}

# A new one takes the place of the old one. Without holdfast-upkeep, the copier is a unit of its own. It starts through
# /bin, so that `one_backup_runs` does not count it.
do_replica() {
  [ -z "$far_bucket" ] || operator 'holdfast replica remove data far' || return 1
  ((seed % 2)) || operator "systemctl stop copier || true; systemd-run --collect --unit copier -p Restart=always \
    -p RestartSec=5 /bin/holdfast backup data --follow --replica far" || return 1
  far_bucket=far-$((++replicas_count))
  mkdir "$machines/objects/$far_bucket" && replica_is_added
}

# All nodes and the bucket are lost.
do_region() {
  { [ -n "$far_bucket" ] || do_replica; } && load_ends && operator 'holdfast replica wait data far --timeout 240' &&
    lose "${nodes[@]}" && mv "$machines/objects/$bucket" "$machines/left-$year" && starts "${nodes[@]}" &&
    operator 'holdfast cluster wait' && restore_from "$far_bucket" &&
    bucket=$far_bucket far_bucket= && operator "systemctl restart holdfast@data holdfast-upkeep" && load_begins &&
    do_replica
}

replica_is_right() {
  operator "holdfast replica wait data far --timeout 240
    holdfast restore data --storage s3 --bucket http://minio.example.net:9000/$far_bucket --as copy \
      --without-grants" && in_copy copy 'diff -r model /mnt/copy/years'
}

# replica_restores PROCEDURE: only a restore at home leaves the replica out.
replica_restores() {
  [ "$1" != restore ] || replica_is_added || return 1
  within 60 replica_is_right || replica_is_right
}
