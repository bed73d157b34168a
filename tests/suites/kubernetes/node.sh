#!/usr/bin/env bash
# A Kubernetes cluster of one real node on this machine, with pods, a network for them, and names. Its programs are
# built from their Go modules (6 minutes on two cores, once), unless DIR/bin or PATH has them; the rest is Debian's.
#
#   node.sh DIR up                                  builds what is missing, starts all, waits until the node is ready
#   node.sh DIR image NAME FILE=PATH... -- CMD...   makes an image of busybox and some files; use imagePullPolicy: Never
#   node.sh DIR restart kubelet                     ends a program, and starts it again
#   node.sh DIR reboot                              ends all pods and their mounts, as a power cut does
#   node.sh DIR down                                leaves only the programs
#
# Needs root, and Go. DIR/kubeconfig is for kubectl. Only this machine can reach the cluster.
set -euo pipefail
[ $# -ge 2 ] || { sed -n '2,12s/^# \?//p' "$0"; exit 2; }
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
mkdir -p "$1"
dir=$(realpath "$1")
what=$2
shift 2
version=1.34.4
socket=$dir/containerd.sock
# The bridge of the pods has the first address of each: for names, and for the API.
bridge=holdfast-pods pods=10.89.7 services=10.89.8

install_packages() {
  local missing=()
  for pair in containerd:containerd runc:runc etcd:etcd-server busybox:busybox-static dnsmasq:dnsmasq-base \
    kubectl:kubernetes-client; do
    command -v "${pair%%:*}" >/dev/null || missing+=("${pair##*:}")
  done
  [ -e /usr/lib/cni/bridge ] || missing+=(containernetworking-plugins)
  [ ${#missing[@]} = 0 ] || { apt-get update && apt-get install -y --no-install-recommends "${missing[@]}"; } >/dev/null
}

# Kubernetes' go.mod names its k8s.io modules by folders of its own tree. They are published as v0.34.x.
build() {
  [ ! -x "$dir/bin/kubelet" ] || return 0
  local programs=(kube-apiserver kube-controller-manager kube-scheduler kubelet) program list package
  if command -v "${programs[@]}" | [ "$(wc -l)" = ${#programs[@]} ]; then
    mkdir -p "$dir/bin"
    for program in "${programs[@]}"; do ln -sf "$(command -v "$program")" "$dir/bin/"; done
    return
  fi
  package=k8s.io/component-base/version
  mkdir -p "$dir/src"
  cd "$dir/src"
  printf 'module kubernetes\n\ngo 1.24.0\n' >go.mod
  list=$(go mod download -json "k8s.io/kubernetes@v$version" | sed -n 's/.*"GoMod": "\(.*\)".*/\1/p')
  {
    printf 'module kubernetes\n\ngo 1.24.0\n\nrequire k8s.io/kubernetes v%s\n\nreplace (\n' "$version"
    grep -E '^\s+k8s.io/[a-z-]+ => ./staging' "$list" | awk -v v="v0.${version#1.}" '{print "\t" $1 " => " $1 " " v}'
    echo ')'
  } >go.mod
  {
    printf '//go:build tools\n\npackage tools\n\nimport (\n'
    for program in "${programs[@]}"; do printf '\t_ "k8s.io/kubernetes/cmd/%s"\n' "$program"; done
    echo ')'
  } >tools.go
  go mod tidy -e >/dev/null 2>&1
  go build -o "$dir/bin/" \
    -ldflags "-s -w -X $package.gitVersion=v$version -X $package.gitMajor=1 -X $package.gitMinor=34" \
    "${programs[@]/#/k8s.io/kubernetes/cmd/}"
  cd "$dir"
}

configure() {
  mkdir -p "$dir/cni"
  # Root of a pod in a user namespace must reach its files.
  install -d -m 711 "$dir/containers"
  cat >"$dir/cni/10-pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "$bridge", "isGateway": true,
 "ipam": {"type": "host-local", "subnet": "$pods.0/24", "dataDir": "$dir/addresses", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >"$dir/containerd.toml" <<END
version = 2
root = "$dir/containers/root"
state = "$dir/containers/state"
[grpc]
  address = "$socket"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  # runc may not lower oom_score_adj in every container that runs this script.
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "native"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "$dir/cni"
END
  cat >"$dir/kubeconfig" <<END
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://$services.1:443", insecure-skip-tls-verify: true}}]
users: [{name: u, user: {token: $(cat "$dir/token")}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
END
  cat >"$dir/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $pods.1
port: 20250
healthzPort: 20248
readOnlyPort: 0
cgroupDriver: cgroupfs
containerRuntimeEndpoint: unix://$socket
clusterDNS: [$pods.1]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
enforceNodeAllocatable: []
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
# No registry has the images, so they must stay however full the disk is.
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "1%", imagefs.available: "1%"}
END
}

# run NAME COMMAND...: starts a program in the background.
run() {
  local name=$1
  shift
  setsid "$@" >>"$dir/$name.log" 2>&1 </dev/null &
  echo $! >"$dir/$name.pid"
}

end() { if [ -e "$dir/$1.pid" ]; then kill "$(cat "$dir/$1.pid")" 2>/dev/null || true; fi; }

start_kubelet() {
  run kubelet "$dir/bin/kubelet" --config "$dir/kubelet.yaml" --kubeconfig "$dir/kubeconfig" \
    --root-dir "$dir/kubelet" --hostname-override node1 --node-ip "$pods.1"
}

wait_until() {
  for _ in $(seq 300); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.2
  done
  echo "in vain: $*; see $dir/*.log" >&2
  exit 1
}

api() { kubectl --kubeconfig "$dir/kubeconfig" "$@"; }
is_ready() { api get node node1 -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}' | grep -q True; }

# Each pod of a StatefulSet gets its name, as in a usual cluster.
serve_names() {
  local format='{range .items[*]}{.status.podIP} {.metadata.name}.{.spec.subdomain}.{.metadata.namespace}.svc.cluster.local{"\n"}{end}'
  touch "$dir/hosts"
  dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --no-hosts --addn-hosts="$dir/hosts" \
    --bind-interfaces --listen-address="$pods.1" --local=/cluster.local/ --local-ttl=0 --user=root &
  echo $! >"$dir/dnsmasq.pid"
  while sleep 0.5; do
    api get pods --all-namespaces -o jsonpath="$format" 2>/dev/null | grep -E '^[0-9.]+ [^.]+\.[^.]+\.' >"$dir/hosts.new" || true
    if ! cmp -s "$dir/hosts.new" "$dir/hosts"; then
      cp "$dir/hosts.new" "$dir/hosts"
      kill -HUP "$(cat "$dir/dnsmasq.pid")" || true
    fi
  done
}

up() {
  install_packages
  build
  [ -e "$dir/accounts.key" ] || openssl genrsa -out "$dir/accounts.key" 2048 2>/dev/null
  [ -e "$dir/token" ] || openssl rand -hex 16 >"$dir/token"
  chmod 600 "$dir/token"
  (umask 077 && echo "$(cat "$dir/token"),admin,1,\"system:masters\"" >"$dir/tokens.csv")
  configure
  ip link show "$bridge" >/dev/null 2>&1 || ip link add "$bridge" type bridge
  ip address replace "$pods.1/24" dev "$bridge"
  ip address replace "$services.1/32" dev "$bridge"
  ip link set "$bridge" up
  # Pods see mounts that are made below this directory later.
  mkdir -p "$dir/kubelet"
  mountpoint -q "$dir/kubelet" || mount --bind "$dir/kubelet" "$dir/kubelet"
  mount --make-rshared "$dir/kubelet"
  run etcd etcd --data-dir "$dir/etcd" --listen-client-urls http://127.0.0.1:12379 \
    --advertise-client-urls http://127.0.0.1:12379 --listen-peer-urls http://127.0.0.1:12380
  run containerd containerd -c "$dir/containerd.toml"
  wait_until ctr -a "$socket" version
  image localhost/pause:1 -- /bin/busybox sleep 1000000
  run api "$dir/bin/kube-apiserver" --etcd-servers=http://127.0.0.1:12379 --service-account-issuer=https://kube.local \
    --service-account-signing-key-file="$dir/accounts.key" --service-account-key-file="$dir/accounts.key" \
    --token-auth-file="$dir/tokens.csv" --authorization-mode=RBAC --service-cluster-ip-range="$services.0/24" \
    --kubelet-preferred-address-types=InternalIP --bind-address="$services.1" --secure-port=443 --allow-privileged --cert-dir="$dir/certs" \
    --endpoint-reconciler-type=none
  wait_until api get --raw /readyz
  run manager "$dir/bin/kube-controller-manager" --kubeconfig="$dir/kubeconfig" --leader-elect=false \
    --service-account-private-key-file="$dir/accounts.key" --root-ca-file="$dir/certs/apiserver.crt" \
    --bind-address=127.0.0.1 --use-service-account-credentials=false
  run scheduler "$dir/bin/kube-scheduler" --kubeconfig="$dir/kubeconfig" --bind-address=127.0.0.1 --leader-elect=false
  start_kubelet
  wait_until is_ready
  run names "$0" "$dir" serve-names
}

image() {
  local name=$1
  shift
  python3 "$here/image.py" "$name" "$dir/image.tar" /bin/busybox=bin/busybox "$@"
  ctr -a "$socket" -n k8s.io images import "$dir/image.tar" >/dev/null
  rm "$dir/image.tar"
}

# Ends all containers, and takes away all that is mounted below the kubelet.
end_pods() {
  local group process
  # The shims of this node work in its directory.
  for process in $(find /proc/[0-9]*/cwd -maxdepth 0 -lname "$dir/containers/state/*" 2>/dev/null | cut -d / -f 3); do
    kill -9 "$process" 2>/dev/null || true
  done
  for group in $(find /sys/fs/cgroup -depth -type d -path '*kubepods*' 2>/dev/null); do
    for process in $(cat "$group/cgroup.procs" 2>/dev/null); do kill -9 "$process" 2>/dev/null || true; done
  done
  sleep 0.5
  # The end of one may be the end of others.
  awk -v dir="$dir/kubelet/" 'index($2, dir) == 1 {print $2}' /proc/mounts | sort -r |
    xargs -r -n1 umount -l 2>/dev/null || true
}

reboot() {
  end kubelet
  end containerd
  sleep 0.5
  end_pods
  run containerd containerd -c "$dir/containerd.toml"
  wait_until ctr -a "$socket" version
  start_kubelet
  wait_until is_ready
}

down() {
  local name
  for name in names dnsmasq kubelet scheduler manager api; do end "$name"; done
  end_pods
  for name in containerd etcd; do end "$name"; done
  sleep 1
  awk -v dir="$dir/" 'index($2, dir) == 1 {print $2}' /proc/mounts | sort -r | xargs -r -n1 umount -l
  ip link delete "$bridge" 2>/dev/null || true
  find "$dir" -mindepth 1 -maxdepth 1 ! -name bin ! -name src -exec rm -rf {} +
}

case $what in
  up) up ;;
  image) image "$@" ;;
  restart) end "$1" && sleep 1 && "start_$1" && wait_until is_ready ;;
  reboot) reboot ;;
  serve-names) serve_names ;;
  down) down ;;
  *) sed -n '2,12s/^# \?//p' "$0"; exit 2 ;;
esac
