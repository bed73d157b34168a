#!/usr/bin/env bash
# Runs a Milvus cluster with the configurations of docs/use/milvus.md, while leaders of the metadata cluster are killed.
#
#   [VECTORS=100000] tests/suites/milvus.sh [mounts] [gateway]
#   PROFILE=release tests/suites/milvus.sh timing     from a flush to a search, beside the `juicefs` on PATH
#
# Needs root. Installs etcd, Kafka and Milvus. Ends with "N passed, N failed".
# shellcheck source=tests/suites/recipes/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/recipes/lib.sh"
export MILVUS_TOOLS=$tools/milvus-2.3.5 BIN=${HOLDFAST_BIN_DIR:-$bin}
python=$MILVUS_TOOLS/bin/python

install_kafka() {
  [ -d "$MILVUS_TOOLS/kafka" ] && return
  command -v mvn >/dev/null || packages maven || return
  cat >"$MILVUS_TOOLS/pom.xml" <<END
<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>test</artifactId><version>1</version>
<dependencies><dependency>
<groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>3.7.1</version>
</dependency></dependencies></project>
END
  mvn --quiet --batch-mode -f "$MILVUS_TOOLS/pom.xml" dependency:copy-dependencies &&
    mv "$MILVUS_TOOLS/target/dependency" "$MILVUS_TOOLS/kafka"
}

[ $# != 0 ] || set -- mounts gateway
packages etcd-server redis-server || die "etcd or Redis does not install"
virtualenv "$MILVUS_TOOLS" milvus==2.3.5 pymilvus==2.3.8 'marshmallow<4' 'setuptools<80' 'numpy<2' pyyaml ||
  die "Milvus does not install"
install_kafka || die "Kafka does not install"
if [[ " $* " == *" timing "* && ! -x $BIN/examples/far_store ]]; then
  [ "${PROFILE:-}" = release ] || die "timing needs PROFILE=release"
  (cd "$root" && cargo build --release --workspace --features jemalloc --example far_store) ||
    die "the store does not build"
fi
# Milvus listens on all addresses.
isolate "$@"
volume_start data
# Milvus sees its storage here, also in the timing, which runs no command of the page.
mkdir /mnt/vectors
for part; do
  case $part in
    mounts | gateway) check "on the $part" "$python" "$recipes/milvus_faults.py" "$part" ;;
    timing) check "beside JuiceFS" env PYTHONPATH="$root/tests/bench" "$python" "$recipes/milvus_timing.py" ;;
    *) die "no part $part" ;;
  esac
  unmount_all
done
check "the volume is sound" holdfast fsck data --deep
finish
