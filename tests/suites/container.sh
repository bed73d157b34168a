#!/usr/bin/env bash
# Tests the container image and the compose file as deploy/container describes them, with podman and podman-compose. The
# base image is the one that tests/suites/machines boots, so no registry of images is needed.
#
#   tests/suites/container.sh
#
# Needs root. Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$root/tests/suites/machines/lib.sh"
base=localhost/holdfast-base
# crun does not work with the control groups of every machine, and podman's default limits are too high for some.
mkdir -p "$work"
cat >"$work/containers.conf" <<END
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
END
export CONTAINERS_CONF=$work/containers.conf
compose() { (cd "$root" && podman-compose --file deploy/container/compose.yaml "$@"); }

tools() {
  command -v podman podman-compose >/dev/null ||
    apt-get install -y --no-install-recommends podman podman-compose runc containernetworking-plugins \
      golang-github-containernetworking-plugin-dnsname
}
import_base() { podman image exists "$base" || tar -C "$machines_image" -c . | podman import - "$base"; }
package() { rm -f "$root"/target/image/*; HOLDFAST_BIN_DIR=$bin "$root/deploy/package.sh" "$root/target/image/holdfast_0_amd64.deb"; }
build() {
  podman build --build-arg BASE="$base" --tag holdfast --file "$root/deploy/container/Dockerfile" "$root/target/image"
}
in_client() { podman exec holdfast-client sh -c "$1"; }
is_mounted() { in_client 'grep -q " /mnt/trial fuse.holdfast " /proc/mounts'; }
down() { compose down --volumes || true; podman rm -f meta1 meta2 meta3 holdfast-{client,gateway,webdav}; }
says_hello() { [ "$(curl --silent --noproxy '*' --user trial:trial-secret "$@")" = hello ]; }

trap 'down >/dev/null 2>&1' EXIT
check "podman" tools
check "a Debian 12" build_image
check "the base image" import_base
check "the package" package
check "the image" build
check "three nodes and a client" compose up --detach
check "the volume is mounted" within 60 is_mounted
check "files are kept" in_client 'echo hello >/mnt/trial/hello && grep -q hello /mnt/trial/hello'
check "WebDAV has them" within 60 says_hello http://127.0.0.1:9007/hello
check "S3 has them" within 60 says_hello http://127.0.0.1:9000/trial/hello --aws-sigv4 aws:amz:us-east-1:s3 \
  -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
check "one node is stopped" podman kill meta1
check "the others go on" in_client 'echo more >/mnt/trial/more && cat /mnt/trial/*'
check "it comes back" podman start meta1
cluster_verified() { in_client 'holdfast cluster wait && holdfast cluster verify'; }
finish
