#!/usr/bin/env bash
# Other people's clients on the gateways of a three-node cluster, beside a mount. They talk to this machine only.
#
#   tests/suites/gateway.sh [aws|rclone|python|minio_js|minio_java|hadoop|spark|s3tests]...      default: all
#
# minio_js needs npm. minio_java, hadoop and spark need a JDK and Maven. s3tests needs your own checkout of
# ceph/s3-tests: S3_TESTS is its directory, and S3_TESTS_PYTHON a Python that can run it.
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
here=$root/tests/suites/gateway
gateways=()
# Nothing of the user's own settings is used.
unset "${!AWS_@}" "${!RCLONE_@}"
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export AWS_ACCESS_KEY_ID=team AWS_SECRET_ACCESS_KEY=a-long-secret AWS_DEFAULT_REGION=us-east-1
export HOLDFAST_GATEWAY_ACCESS_KEY=team HOLDFAST_GATEWAY_SECRET_KEY=a-long-secret
export RCLONE_CONFIG=$work/files/rclone.conf no_proxy=127.0.0.1${no_proxy:+,$no_proxy}

# serve VARIABLE gateway|webdav [FLAG...]: starts a gateway, and puts its address into the variable.
serve() {
  local port
  port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
  holdfast "$2" "$HOLDFAST_META" "127.0.0.1:$port" "${@:3}" 2>"$work/$1.log" &
  gateways+=($!)
  printf -v "$1" '127.0.0.1:%s' "$port"
  until (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
    kill -0 $! || die "$(cat "$work/$1.log")"
    sleep 0.2
  done
}

# packages NAME PACKAGE...: a Python of its own with these packages.
packages() {
  [ -e "$tools/$1/ready" ] ||
    { python3 -m venv "$tools/$1" && "$tools/$1/bin/pip" install --quiet --no-compile "${@:2}" && touch "$tools/$1/ready"; }
}

make_photos() {
  mkdir -p photos/2026/summer
  head -c 20M /dev/urandom >photos/film
  : >photos/empty
  for name in {1..20} 'a b+c' 'größe & <mehr>' '100%'; do head -c 5000 /dev/urandom >"photos/2026/summer/$name"; done
}

# Over HTTPS, the clients of AWS send checksums behind the body.
s3() { "$tools/aws/bin/aws" --endpoint-url "https://$secure" --ca-bundle ca.pem s3 "$@"; }

use_aws() {
  packages aws awscli==1.46.3 && s3 mb s3://aws && s3 sync --only-show-errors photos s3://aws/photos &&
    diff -r photos "$mnt/aws/photos" && [ -z "$(s3 sync photos s3://aws/photos)" ] &&
    s3 mv --only-show-errors --recursive s3://aws/photos s3://aws/moved && [ ! -e "$mnt/aws/photos" ] &&
    s3 cp --only-show-errors --recursive s3://aws/moved aws-back && diff -r photos aws-back &&
    curl --silent --cacert ca.pem "$(s3 presign s3://aws/moved/film)" | cmp - photos/film &&
    s3 rb --force s3://aws >/dev/null && [ ! -e "$mnt/aws" ]
}

# The commands of docs/use/import.md and gateways.md. Another gateway stands in for the old store.
use_rclone() {
  command -v rclone >/dev/null || apt-get install -y --no-install-recommends rclone || return
  local keys=(access_key_id=team secret_access_key=a-long-secret) volume=${HOLDFAST_META##*/} way
  mkdir "$mnt/my-bucket" && cp -r photos/. "$mnt/my-bucket" && {
    rclone -q config create old s3 provider=Other "endpoint=http://$plain" "${keys[@]}" &&
      rclone config create holdfast s3 provider=Other list_version=2 "endpoint=http://$single" "${keys[@]}" &&
      rclone config create desk webdav "url=http://$dav" user=team pass=a-long-secret
  } >/dev/null || return
  for way in "holdfast:$volume/photos" "$mnt/photos" desk:photos; do
    rclone copy --transfers 16 old:my-bucket "$way" && diff -r photos "$mnt/photos" &&
      rclone -q check --download old:my-bucket "$way" && rm "$mnt/my-bucket/film" &&
      rclone sync --transfers 16 "$way" old:my-bucket && diff -r photos "$mnt/my-bucket" &&
      rclone purge "$way" && [ ! -e "$mnt/photos" ] || return
  done
  rm -r "$mnt/my-bucket"
}

use_python() {
  packages s3fs s3fs==2026.9.0 aiobotocore==3.12.0 boto3==1.45.11 botocore==1.45.11 &&
    AWS_CA_BUNDLE=$PWD/ca.pem "$tools/s3fs/bin/python" "$here/clients.py" "https://$secure" "$mnt"
}

use_minio_js() {
  [ -e "$tools/minio-js/node_modules/.package-lock.json" ] ||
    npm install --silent --ignore-scripts --no-audit --prefix "$tools/minio-js" minio@8.0.7 || return
  NODE_PATH=$tools/minio-js/node_modules node "$here/minio_sdk.js" "${plain#*:}" photos/film "$mnt"
}

use_minio_java() {
  local jar=$tools/minio-java/minio-8.5.17-all.jar
  [ -e "$jar" ] ||
    mvn --quiet --batch-mode dependency:copy -Dartifact=io.minio:minio:8.5.17:jar:all \
      "-DoutputDirectory=${jar%/*}" || return
  java -enableassertions -cp "$jar" -XX:TieredStopAtLevel=1 "$here/MinioSdk.java" "http://$plain" photos/film "$mnt"
}

hadoop_fs() {
  java -cp "$tools/hadoop/*:." -XX:TieredStopAtLevel=1 org.apache.hadoop.fs.FsShell -D "fs.s3a.endpoint=http://$plain" \
    -D fs.s3a.endpoint.region=us-east-1 -D fs.s3a.path.style.access=true -D fs.s3a.multipart.size=8M \
    -D fs.s3a.aws.credentials.provider=org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider \
    -D fs.s3a.access.key=team -D fs.s3a.secret.key=a-long-secret -D "hadoop.tmp.dir=$PWD/hadoop" "$@" \
    2> >(grep -v ^SLF4J >&2)
}

hadoop_jars() {
  local jar
  [ -e "$tools/hadoop/ready" ] ||
    for jar in org.apache.hadoop:hadoop-{client-api,client-runtime,aws}:3.4.1 software.amazon.awssdk:bundle:2.24.6 \
      org.slf4j:slf4j-api:1.7.36 commons-logging:commons-logging:1.2 org.apache.commons:commons-lang3:3.12.0; do
      mvn --quiet --batch-mode dependency:copy "-Dartifact=$jar" "-DoutputDirectory=$tools/hadoop" || return
    done
  touch "$tools/hadoop/ready"
}

# A job writes into a temporary directory, and commits by a rename.
use_hadoop() {
  local -x LC_ALL=C.UTF-8
  echo "<configuration/>" >core-site.xml
  hadoop_jars && mkdir "$mnt/jobs" && hadoop_fs -mkdir -p s3a://jobs/out/_temporary/0 &&
    hadoop_fs -put photos s3a://jobs/out/_temporary/0 && hadoop_fs -mv s3a://jobs/out/_temporary/0/photos s3a://jobs/out &&
    diff -r photos "$mnt/jobs/out/photos" && hadoop_fs -get s3a://jobs/out/photos hadoop-back &&
    diff -r photos hadoop-back && hadoop_fs -rm -r s3a://jobs/out && rmdir "$mnt/jobs"
}

# This Spark has the same version of Hadoop.
use_spark() {
  hadoop_jars && packages spark pyspark==4.0.1 &&
    PATH=$tools/spark/bin:$PATH SPARK_LOCAL_IP=127.0.0.1 LC_ALL=C.UTF-8 \
      python "$here/spark.py" "http://$plain" "$mnt" "$tools"/hadoop/{hadoop-aws,bundle}-*.jar
}

use_s3tests() { "${S3_TESTS_PYTHON:-python3}" "$here/s3_tests.py" "${S3_TESTS:?name a checkout of ceph/s3-tests}" "$plain"; }

no_errors() { ! grep -E 'panicked|ERROR' "$work"/{plain,secure,single,dav}.log; }

if [ $# = 0 ]; then
  set -- aws rclone python
  if command -v npm >/dev/null; then set -- "$@" minio_js; else say "without npm, no JavaScript client is tested"; fi
  if command -v mvn >/dev/null; then set -- "$@" minio_java hadoop spark; else say "without Maven, no Java is run"; fi
  if [ -n "${S3_TESTS:-}" ]; then set -- "$@" s3tests; else say "without S3_TESTS, ceph/s3-tests is not run"; fi
fi
cluster_start
trap 'kill "${gateways[@]}"; wait; cluster_stop' EXIT
. "$DEMO_DIR/env"
rm -rf "$work/files" && mkdir "$work/files" && cd "$work/files" || exit
make_photos
{ holdfast cert authority && holdfast cert node gateway 127.0.0.1; } >/dev/null || die "no certificate"
serve plain gateway --multi-buckets
serve secure gateway --multi-buckets --cert-file gateway.pem --key-file gateway.key
serve single gateway
serve dav webdav
export AWS_ENDPOINT_URL=http://$plain
for client; do check "$client" "use_$client"; done
check "the gateways logged no error" no_errors
finish
