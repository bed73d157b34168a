#!/usr/bin/env bash
# What the chart makes of its values, without a cluster. Prints what is wrong. Needs Helm.
#
#   tests/suites/kubernetes/chart.sh
set -uo pipefail
chart=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../../deploy/kubernetes/holdfast" && pwd)
values=$(mktemp)
trap 'rm -f "$values"' EXIT
failed=0

wrong() {
  echo "$1" >&2
  failed=1
}

# The manifests for the values on stdin. Arguments are those of helm template.
make() {
  cat >"$values"
  helm template holdfast "$chart" -n holdfast --kube-version 1.34.0 --no-hooks="${no_hooks:-true}" --values "$values" "$@" 2>&1
}

# has COUNT TEXT WHY: a line of $made that has the text stands there so often.
has() {
  local count
  count=$(grep -cF -- "$2" <<<"$made")
  [ "$count" = "$1" ] || wrong "$3: \"$2\" is there $count times, not $1"
}

# refuses WORD: the values on stdin are refused, and the word is in the message.
refuses() {
  local said
  said=$(make) && wrong "values with a wrong $1 are taken"
  grep -qF -- "$1" <<<"$said" || wrong "the refusal does not name $1: $(tail -n 1 <<<"$said")"
}

made=$(make </dev/null)
has 1 'hostPID: true' "only the pod that keeps the mounts sees all processes"
has 1 'kind: ResourceQuota' "some clusters want one for system-node-critical"
has 0 'HOLDFAST_ENCRYPT_KEY' "no volume is encrypted unless somebody says so"
has 0 'prometheus.io/scrape' "metrics are not open unless somebody says so"
has 0 'snapshot' "a cluster may lack the snapshot CRDs, and there is no schedule unless somebody says so"
has 1 'type: OnDelete' "without a look at the cluster, no update replaces the pods of the mounts"
has 3 'readinessProbe:' "the nodes, the controller and upkeep have probes"
has 2 'test -e /ready' "and so have both pods of the driver"
has 2 'secretName: holdfast-client' "the node driver needs no certificate"
has 1 'priorityClassName: system-cluster-critical' "other pods are evicted before the nodes"
has 1 'secretName: "holdfast-authority"' "only the renewal has the authority"
has 2 '["holdfast-client","holdfast-metad","holdfast-admin"]' "it may change only the Secrets that it renews"
has 0 'holdfast-proxy' "no proxy unless somebody says so"
has 1 'command: [holdfast, upkeep]' "backups run unless somebody declines them"
has 1 'HOLDFAST_METAD_ENFORCE_GRANTS' "a new cluster enforces grants"
has 1 'secretName: holdfast-admin' "only upkeep is an administrator"
has 1 'HOLDFAST_TRASH_DAYS, value: "7"' "a new volume has a trash"
refuses upkeep.declineBackups <<<'upkeep: {enabled: false}'
refuses upkeep.declineBackups <<<'upkeep: {replicas: 0}'
refuses upkeep.declineBackups <<<'upkeep: null'
refuses upkeep.tlsSecret <<<'upkeep: {tlsSecret: ""}'
made=$(make --is-upgrade <<<'upkeep: {tlsSecret: ""}')
has 0 'admin.pem' "upkeep of an older release keeps the certificate of the driver"
made=$(make <<<'{upkeep: {enabled: false, declineBackups: true}, tlsSecret: "", metad: {tlsSecret: ""}}') || wrong "$made"
has 0 'command: [holdfast, upkeep]' "backups can be declined"
has 0 'HOLDFAST_METAD_ENFORCE_GRANTS' "grants need TLS"
made=$(make <<<'driver: {updateStrategy: RollingUpdate}')
has 0 'type: OnDelete' "the operator may know better"

made=$(make <<<'{driver: {openMetrics: true}, metad: {priorityClassName: own}, renewal: {authoritySecret: ""}}')
has 1 '--metrics=[::]:9567' "one pod of each machine serves the metrics of its mounts"
has 1 'priorityClassName: own' "the nodes' priority"
has 0 'holdfast-renew' "the authority may stay out of the cluster"
made=$(no_hooks=false make </dev/null)
has 1 'helm.sh/hook: pre-install' "an installation tries a privileged pod"
has 1 'helm.sh/hook: pre-delete' "an uninstallation looks for mounts"
made=$(no_hooks=false make <<<'cluster: "a:9460"')
has 0 'helm.sh/hook: pre-delete' "nodes that run elsewhere outlast the mounts"

made=$(make --show-only templates/proxy.yaml <<<'{encryptSecret: main-key, proxy: {enabled: true, volume: jobs}}')
has 1 'holdfast, proxy, "jobs"' "a proxy"
has 1 '/etc/holdfast/proxy.pem' "it has a certificate of its own"
has 1 'secretName:' "and no other key"
has 1 'runAsNonRoot: true' "it has no privileges"
has 1 'readinessProbe:' "it has a probe"
refuses tlsSecret <<<'{tlsSecret: "", proxy: {enabled: true}}'

crds=(--api-versions snapshot.storage.k8s.io/v1)
for values_of in '{}' 'volumeSnapshots: null'; do
  made=$(make "${crds[@]}" <<<"$values_of")
  has 1 'kind: VolumeSnapshotClass' "the chart finds the CRDs"
  has 1 'sig-storage/csi-snapshotter:' "the snapshotter"
  has 2 '/csi/csi.sock' "it calls the controller"
done
made=$(make "${crds[@]}" <<<'volumeSnapshots: {enabled: false}')
has 0 'snapshot' "VolumeSnapshots can be switched off"
made=$(make <<<'volumeSnapshots: {enabled: true, deletionPolicy: Retain}')
has 1 'deletionPolicy: Retain' "and on, where Helm cannot ask the cluster"
made=$(make <<<'{snapshotSchedule: {cron: "@daily", keep: 30, selector: "tier in (a, b)"}, tlsSecret: ""}')
has 1 'schedule: "@daily"' "a schedule"
has 1 '--keep=30' "how many it keeps"
has 1 '"--selector=tier in (a, b)"' "its claims"
has 0 'snapshot.storage' "a schedule needs no CRD"

made=$(make <<'END'
imagePullSecrets: [{name: registry}]
metad: {nodeSelector: {disk: local}, tolerations: [{key: metadata, operator: Exists}], openMetrics: true}
driver: {nodeSelector: {volumes: "yes"}, cacheDir: /ssd/cache, cacheSize: 50GiB}
controller: {nodeSelector: {kind: small}, tolerations: [{key: small, operator: Exists}]}
storageClass: {parameters: {mode: "0770", uid: 1000, gid: 2000000}}
END
)
has 6 'name: registry' "each pod names the Secret for its image"
has 1 'disk: local' "the nodes' machines"
has 1 'key: metadata' "the nodes' tolerations"
has 2 'volumes: "yes"' "the driver's machines"
has 2 'kind: small' "the controller's machines, also for the renewal"
has 2 'key: small' "the controller's tolerations"
has 1 'value: "[::]:9470"' "open metrics"
has 1 'prometheus.io/port: "9470"' "open metrics"
has 1 'mountPath: /ssd/cache' "only the pod that keeps the mounts has the cache"
has 1 'path: /ssd/cache' "the cache is on the machine's disk"
has 1 'cache-dir=/ssd/cache' "the class uses the cache"
has 1 'cache-size=50GiB' "the cache has a size"
has 1 'mode: "0770"' "a class has text only"
has 1 'uid: "1000"' "a class has text only"
has 1 'gid: "2000000"' "a class has text only"

made=$(make --show-only templates/gateway.yaml <<'END'
gateway: {enabled: true, replicas: 3, httpsSecret: s3-https, tlsSecret: s3-client, flags: [--multi-buckets]}
webdav: {enabled: true, volume: desks, cacheSize: 20GiB}
END
)
has 2 'kind: Service' "each gateway has an address"
has 1 'holdfast, gateway, "data"' "S3 serves the chart's volume"
has 1 'holdfast, webdav, "desks"' "WebDAV serves its own"
has 1 'replicas: 3' "only S3 has several pods"
has 2 '--cert-file' "both speak HTTPS"
has 4 'scheme: HTTPS}' "and so do their probes"
has 1 'kind: Secret' "the chart makes a certificate only where there is none"
has 1 'secretName: holdfast-webdav-https' "WebDAV has that one"
has 1 'secretName: s3-https' "and S3 the given one"
has 0 '--insecure' "no plain HTTP unless somebody says so"
has 1 'secretName: s3-client' "a gateway's own certificate"
has 1 '--multi-buckets' "flags"
has 2 'prometheus.io/port: "9568"' "metrics of gateways"
has 0 'privileged' "gateways need no FUSE"
has 1 '--cache-size=20GiB' "only WebDAV has a cache on disk"
has 2 '{name: cache, ' "that cache has a directory that it can write to"

made=$(make <<<'{gateway: {enabled: true, insecure: true}, webdav: {enabled: true, flags: [--insecure]}}')
has 2 '--insecure' "plain HTTP on request"
has 4 'scheme: HTTP}' "also for the probes"
has 0 'kind: Secret' "it needs no certificate"

made=$(make <<<'{encryptSecret: main-key, gateway: {enabled: true}, webdav: {enabled: true, volume: desks}}')
has 3 'secretName: "main-key"' "the mounts, upkeep and the gateway of that volume have its key"
has 3 'HOLDFAST_ENCRYPT_KEY' "only they look for a key"
has 3 'mountPath: /etc/holdfast-key' "only they see one"
[ "$(awk '/^metadata: / {pod = $0} /main-key/ {printf "%s", pod}' <<<"$made")" = \
  'metadata: {name: holdfast-mounts}metadata: {name: holdfast-gateway}metadata: {name: holdfast-upkeep}' ] ||
  wrong "other pods have the key"
made=$(make <<<'{encryptSecret: main-key, webdav: {enabled: true, volume: desks, encryptSecret: desk-key}}')
has 1 'secretName: "desk-key"' "a gateway has the key of its own volume"
has 2 'secretName: "main-key"' "and no other"

made=$(make <<<'{driver: {cacheDir: /ssd/cache}, cacheGroup: {name: gpu, nodeSelector: {disk: large}}}')
has 2 'cache-group=gpu' "the members and the class name the group"
has 2 'path: /ssd/cache' "a member shares the cache of the mounts"
has 1 '/etc/holdfast/cache.pem' "only members have their certificate"
has 1 'disk: large' "the members' machines"
has 0 '--insecure' "members speak TLS"
refuses driver.cacheDir <<<'cacheGroup: {name: gpu}'

made=$(make <<'END'
storeAccess: {serviceAccountName: bucket, podLabels: {example.net/use: "true"}, env: [{name: AWS_PROFILE, value: red}]}
controller: {serviceAccountAnnotations: {example.net/role: deleter}}
driver: {cacheDir: /ssd/cache}
cacheGroup: {name: gpu}
upkeep: {enabled: true, tlsSecret: boss, backupKeySecret: seal, flags: [--keep=168]}
gateway: {enabled: true}
webdav: {enabled: true, storeAccess: {serviceAccountName: desks}}
END
)
has 4 'serviceAccountName: "bucket"' "mounts, cache, upkeep and S3 have the service account"
has 5 '"example.net/use": "true"' "they and the controller have the labels"
has 5 'name: AWS_PROFILE' "and the variables"
has 1 'serviceAccountName: "desks"' "a gateway may have another identity"
has 1 'example.net/role' "the controller's own account"
has 1 '/etc/holdfast/admin.pem' "only upkeep is an administrator"
has 1 'HOLDFAST_BACKUP_KEY' "only upkeep has the key of backups"
has 1 '--keep=168' "flags of upkeep"
made=$(make <<'END'
storeAccess: {caSecret: own-ca, env: [{name: AWS_PROFILE, value: red}]}
driver: {cacheDir: /ssd/cache}
cacheGroup: {name: gpu}
upkeep: {enabled: true}
gateway: {enabled: true}
END
)
has 5 'name: SSL_CERT_FILE' "all pods that reach the store trust its authority"
has 5 'mountPath: /etc/holdfast-store' "they have its file"
has 5 'secretName: "own-ca"' "from the Secret"
made=$(make <<'END'
storeAccess: {serviceAccountName: writer}
upkeep: {enabled: true, storeAccess: {serviceAccountName: full}}
END
)
has 1 'serviceAccountName: "full"' "upkeep may have the only identity that deletes"
has 1 'serviceAccountName: "writer"' "the mounts keep theirs"
refuses app <<<'storeAccess: {podLabels: {app: mine}}'

# `helm upgrade --reuse-values` from 0.2 has no value for keys.
made=$(make <<<'{encryptSecret: null, gateway: {enabled: true, encryptSecret: null}}') || wrong "$made"
has 0 'HOLDFAST_ENCRYPT_KEY' "an upgrade adds no key"
# `helm upgrade --reuse-values` from 0.1 has none of the newer defaults.
made=$(make <<<'{upkeep: {enabled: null, declineBackups: true}, renewal: null, proxy: null, storeAccess: null, snapshotSchedule: null, cacheGroup: null, controller: null, gateway: null, webdav: null, driver: {cacheSize: null}}') || wrong "$made"

made=$(make <<<'{storeAccess: {caSecret: our-authority}, upkeep: {enabled: true, storeAccess: {serviceAccountName: own}}}')
has 3 'our-authority' "upkeep with its own identity trusts the store, as the mounts and the controller do"
has 1 'topology.kubernetes.io/zone' "the nodes spread over zones"
made=$(make <<<'driver: {hostNetwork: false}')
has 2 'hostNetwork: false' "a workload identity of GKE needs the pods' network"
made=$(make --is-upgrade <<<'storageClass: {default: true}') || wrong "$made"

refuses metad.storageClass <<<'storageClass: {default: true}'
refuses metad.storageClass <<<'metad: {storageClass: holdfast}'
refuses cache-size <<<'{driver: {cacheDir: /ssd}, storageClass: {mountOptions: [cache-size=1G]}}'
refuses updateStrategy <<<'driver: {updateStrategy: rolling}'
refuses keep <<<'snapshotSchedule: {keep: 0}'
refuses replicas <<<'webdav: {replicas: 2}'
refuses kubletDir <<<'driver: {kubletDir: /var/lib/kubelet}'
refuses '0770' <<<'storageClass: {parameters: {mode: 0770}}'
made=$(make --kube-version 1.28.0 </dev/null) && wrong "Kubernetes 1.28 cannot register the driver, and is taken"
exit $failed
