# An image with the programs metad and holdfast (deploy/container/Dockerfile).
image: holdfast:0.10.0
imagePullPolicy: IfNotPresent
# Secrets with the password of a private registry: [{name: NAME}].
imagePullSecrets: []

# The Holdfast volume in which StorageClasses make their volumes, unless they name another one.
volume: data

# Nodes of a metadata cluster that runs elsewhere: host:port,host:port,host:port. Empty: the chart runs one (metad).
cluster: ""

# Secret with the certificate of the driver: ca.pem, client.pem and client.key. Empty: no TLS, for trials only.
tlsSecret: holdfast-client

# Secret with the file volume.key: the keys of encrypted volumes, one in each line. Only pods that read and write data
# get it: mounts, caches, upkeep and gateways. Empty: no volume is encrypted.
encryptSecret: ""

# For the pods that reach the object store: holdfast-mounts, -cache, -upkeep, -controller and the gateways. All values
# but the first give them a workload identity, for volumes with --machine-credentials.
storeAccess:
  # Secret with the file ca.pem: all authorities of the stores' certificates. Empty: the public authorities.
  caSecret: ""
  # One that you have made. The controller keeps its own; see controller.serviceAccountAnnotations.
  serviceAccountName: ""
  # For instance {azure.workload.identity/use: "true"}.
  podLabels: {}
  # As in a container: [{name: NAME, value: VALUE}], or with valueFrom.
  env: []

# Backups, copiers of replicas, checks and a scrub for all Holdfast volumes; see docs/operate/checks.md. Its pod is the
# only administrator: format volumes and give grants there.
upkeep:
  enabled: true
  # The chart refuses a release without upkeep, unless this is true. Set it if upkeep runs elsewhere.
  declineBackups: false
  # One works, and the others stand by.
  replicas: 1
  # Secret with ca.pem, admin.pem and admin.key, from holdfast-setup/admin. Empty: the certificate of the driver, which
  # is enough only in an older cluster that enforces no grants.
  tlsSecret: holdfast-admin
  # Secret with the file backup.key. Empty: backups are not encrypted.
  backupKeySecret: ""
  # A workload identity of its own, so that only upkeep may delete; see docs/operate/credentials.md. Empty: storeAccess above.
  storeAccess: {}
  # For instance [--keep=168, --scrub-every=90d].
  flags: []
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# Each night, the certificates in the Secrets of this file are renewed in their last year. Not with `cluster`.
renewal:
  # Secret with ca.pem and ca.key, from holdfast-setup/authority. Empty: you renew them yourself.
  authoritySecret: holdfast-authority

metad:
  # Secret with ca.pem, secrets.key and, for each node, NAME.pem and NAME.key (holdfast-metad-0.pem, ...). Empty: no
  # TLS, for trials only.
  tlsSecret: holdfast-metad
  # A local disk for each node, best an SSD. Empty: the cluster's default class. A new cluster of EKS has none.
  storageClass: ""
  storage: 20Gi
  # The nodes run on different machines, and in different zones if they can.
  # "preferred" allows one machine, for trials only.
  antiAffinity: required
  # All volumes wait without the nodes, so other pods are evicted first. Empty: the cluster's default.
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  # Serves metrics without TLS on port 9470, to anybody who reaches the pods. They are also on port 9460, for those who
  # have a certificate; see docs/use/kubernetes.md.
  openMetrics: false
  # The requested memory is also the node's memory-mib, 256 at least; see docs/operate/sizing.md.
  resources:
    requests: {cpu: 500m, memory: 1Gi}

driver:
  kubeletDir: /var/lib/kubelet
  # false is for GKE's workload identity, which ignores pods on the machine's network. Mounts then pause while the pods'
  # network restarts. Choose it at the installation. Members of a cache group always use the machine's network.
  hostNetwork: true
  # A directory on each machine's own disk, in which volumes of the StorageClass cache data. Empty: only in memory.
  # A pod holdfast-mounts sees it once it is updated. Until then it refuses volumes with a stage there.
  cacheDir: ""
  # Its size for each Holdfast volume. The last tenth of the disk stays free in any case.
  cacheSize: 20GiB
  # Put into the pod that keeps the mounts of a machine. Each mount may use up to 768 MiB for its caches.
  resources:
    requests: {cpu: 100m, memory: 512Mi}
  # Of the pods holdfast-mounts: RollingUpdate or OnDelete. auto: RollingUpdate if Helm finds that all machines have
  # Linux 6.9 or newer. `helm template` cannot look, and says OnDelete.
  updateStrategy: auto
  # The pods holdfast-node serve the metrics of their machine's mounts, without TLS, to anybody who reaches that port.
  openMetrics: false
  metricsPort: 9567
  # Only these machines can run pods with volumes of Holdfast.
  nodeSelector: {}
  tolerations:
    - operator: Exists

# The machines share their caches of the volume above; see docs/use/cache.md. Needs driver.cacheDir.
cacheGroup:
  # Empty: no group.
  name: ""
  # Secret with ca.pem, cache.pem and cache.key, from holdfast-setup/cache.
  tlsSecret: holdfast-cache
  # On the network of each machine.
  port: 9480
  # Only these machines are members; the others just read. Empty: those of the driver.
  nodeSelector: {}
  # For instance [--any-grant].
  flags: []
  resources:
    requests: {cpu: 100m, memory: 512Mi}

controller:
  # For instance {eks.amazonaws.com/role-arn: ...}. It deletes the objects of removed claims, unless the volume has
  # keys by role.
  serviceAccountAnnotations: {}
  nodeSelector: {}
  tolerations: []

# S3 at holdfast-gateway:9000, with metrics on port 9568 of its pods; see docs/use/gateways.md.
gateway:
  enabled: false
  replicas: 2
  # Empty: the volume above.
  volume: ""
  # Secret with the file accounts.toml.
  accountsSecret: holdfast-accounts
  # Secret with tls.crt and tls.key, for clients. Empty: the chart makes holdfast-gateway-https, whose ca.crt clients
  # must trust.
  httpsSecret: ""
  # Without httpsSecret, true serves plain HTTP, which shows files and passwords to the network.
  # insecure: false
  # Secret with a certificate of its own for the metadata cluster. Empty: that of the driver.
  tlsSecret: ""
  # Secret with the key of its volume. Empty: encryptSecret above, if the gateway serves the volume above.
  encryptSecret: ""
  # Empty: storeAccess above.
  storeAccess: {}
  # Size of a cache on the disk of each pod (emptyDir), such as 20GiB. Empty: only in memory.
  cacheSize: ""
  # For instance [--multi-buckets, --read-only].
  flags: []
  serviceType: ClusterIP
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 250m, memory: 1Gi}

# WebDAV at holdfast-webdav:9007, in one pod. The values mean the same.
webdav:
  enabled: false
  volume: ""
  accountsSecret: holdfast-accounts
  httpsSecret: ""
  tlsSecret: ""
  encryptSecret: ""
  storeAccess: {}
  cacheSize: ""
  flags: []
  serviceType: ClusterIP
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 100m, memory: 1Gi}

# A proxy for tokens at holdfast-proxy:9490; see docs/use/kubernetes.md.
proxy:
  enabled: false
  replicas: 2
  # Empty: the volume above. It must not be encrypted.
  volume: ""
  # Secret with ca.pem, proxy.pem and proxy.key, from `holdfast cert proxy HOST`. Tokens name that host.
  tlsSecret: holdfast-proxy
  # Empty: storeAccess above.
  storeAccess: {}
  # For instance [--advertise=edge.example.net:443].
  flags: []
  serviceType: ClusterIP
  nodeSelector: {}
  tolerations: []
  resources:
    requests: {cpu: 250m, memory: 1Gi}

storageClass:
  create: true
  name: holdfast
  default: false
  reclaimPolicy: Delete
  # volume, directory, mode, uid and gid; see docs/use/kubernetes.md. The mode needs quotes: "0770".
  parameters: {}
  # As for `holdfast mount -o`.
  mountOptions: []

# VolumeSnapshots need Kubernetes' snapshot CRDs and its snapshot controller, which the chart does not install.
volumeSnapshots:
  # true, false, or auto: if the cluster has the CRDs when Helm runs.
  enabled: auto
  # Kubernetes' snapshotter, which runs beside the controller.
  image: registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0
  # The VolumeSnapshotClass. It is the default one for this driver.
  className: holdfast
  deletionPolicy: Delete

# Snapshots in the directory .snapshots of each claim, from which pods copy files back. They need no CRD.
snapshotSchedule:
  # When, as for a CronJob: "0 3 * * *". Empty: never.
  cron: ""
  # How many each claim keeps.
  keep: 7
  # Only claims with these labels, such as snapshots=daily. Empty: all claims of this driver.
  selector: ""
