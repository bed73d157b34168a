# shellcheck shell=bash disable=SC2154
# Users with policies, in the MinIO or Ceph of real.sh. The name of a user is also its access key.
#
# Each KIND has add_user_KIND USER, disable_KIND USER, and allow_KIND USER BUCKET ARGUMENT..., which gives the user the
# policy that `holdfast keys policy ARGUMENT...` prints.

secret_of() { echo "secret-of-$1"; }

# add_user USER: also writes its credentials into USER.env.
add_user() {
  (umask 077 && printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' "$1" "$(secret_of "$1")" >"$store/$1.env")
  "add_user_$kind" "$1"
}

# as_user USER COMMAND...: `signed` has the keys of this user.
as_user() { AWS_ACCESS_KEY_ID=$1 AWS_SECRET_ACCESS_KEY=$(secret_of "$1") "${@:2}"; }

minio_admin() {
  MC_HOST_own=http://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@${url#*//} MC_UPDATE=off \
    mc --config-dir "$store/mc" admin "$1" "$2" own "${@:3}"
}

add_user_minio() { minio_admin user add "$1" "$(secret_of "$1")"; }
disable_minio() { minio_admin user disable "$1"; }

allow_minio() {
  holdfast keys policy "${@:3}" >"$store/$2-$1.json"
  minio_admin policy create "$1" "$store/$2-$1.json"
  minio_admin policy attach "$1" --user "$1"
}

add_user_ceph() {
  radosgw-admin user create --uid "$1" --display-name "$1" --access-key "$1" --secret "$(secret_of "$1")" >/dev/null
}
disable_ceph() { radosgw-admin key rm --uid "$1" --key-type s3 --access-key "$1" >/dev/null; }

# A bucket has one policy, with the statements of all its users.
allow_ceph() {
  holdfast keys policy "${@:3}" --principal "arn:aws:iam:::user/$1" >"$store/$2-$1.json"
  jq --slurp '{Version: .[0].Version, Statement: map(.Statement[])}' "$store/$2"-*.json |
    signed "$2?policy=" --request PUT --header 'content-type: application/json' --data-binary @-
}
