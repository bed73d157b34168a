# The chart with its default values, for clusters without Helm: kubectl -n holdfast apply -f holdfast.yaml. Set `image` first.
# tests/suites/kubernetes.sh checks that it is current. Apart from empty lines, this writes it:
#   helm template holdfast deploy/kubernetes/holdfast -n holdfast --no-hooks
---
# Source: holdfast/templates/node.yaml
# Some clusters allow these classes outside of kube-system only where a quota names them (GKE).
apiVersion: v1
kind: ResourceQuota
metadata: {name: holdfast-critical}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
---
# Source: holdfast/templates/metad.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: holdfast-metad}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: holdfast-metad}}
---
# Source: holdfast/templates/controller.yaml
# Makes a volume for each claim. One is enough: nothing waits for it but new claims.
apiVersion: v1
kind: ServiceAccount
metadata: {name: holdfast-controller}
---
# Source: holdfast/templates/renewal.yaml
# Renews the certificates of the chart's pods in their last year. No other pod has the key of the authority.
apiVersion: v1
kind: ServiceAccount
metadata: {name: holdfast-renew}
---
# Source: holdfast/templates/storageclass.yaml
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: holdfast
provisioner: csi.holdfast.io
reclaimPolicy: Delete
allowVolumeExpansion: true
volumeBindingMode: Immediate
---
# Source: holdfast/templates/controller.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: holdfast-controller}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get]}
---
# Source: holdfast/templates/controller.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: holdfast-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: holdfast-controller}
subjects: [{kind: ServiceAccount, name: holdfast-controller, namespace: holdfast}]
---
# Source: holdfast/templates/renewal.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: holdfast-renew}
rules: [{apiGroups: [""], resources: [secrets], resourceNames: ["holdfast-client","holdfast-metad","holdfast-admin"], verbs: [get, patch]}]
---
# Source: holdfast/templates/renewal.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: holdfast-renew}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: holdfast-renew}
subjects: [{kind: ServiceAccount, name: holdfast-renew, namespace: holdfast}]
---
# Source: holdfast/templates/metad.yaml
# The metadata cluster: three nodes. Each keeps its name and its disk, and one at a time may be away.
apiVersion: v1
kind: Service
metadata: {name: holdfast-metad}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: holdfast-metad}
  ports: [{name: metad, port: 9460}]
---
# Source: holdfast/templates/node.yaml
# Puts volumes into pods, and holds the mounts while their pod is replaced. Only then does it need time to end.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: holdfast-node}
spec:
  selector: {matchLabels: {app: holdfast-node}}
  updateStrategy: {type: RollingUpdate}
  template:
    metadata:
      labels: {app: holdfast-node}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 340
      # Mounts go on while the pods' network is restarted.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      tolerations:
        - operator: Exists
      containers:
        - name: node
          image: holdfast:0.10.0
          imagePullPolicy: IfNotPresent
          command: [holdfast, csi, node, --kubelet-dir, /var/lib/kubelet]
          # The pod is ready once this has passed, and stays so: Kubernetes would replace an old pod that is not ready,
          # however bad the new one is. A restart would help nobody, so the probe never gives up.
          startupProbe:
            exec: {command: [sh, -c, "test -e /ready && test -d /var/lib/kubelet/pods"]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 999999999
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOLDFAST_CSI_READY_FILE, value: /ready}
            - {name: HOLDFAST_CLUSTER, value: "holdfast-metad-0.holdfast-metad.holdfast.svc:9460,holdfast-metad-1.holdfast-metad.holdfast.svc:9460,holdfast-metad-2.holdfast-metad.holdfast.svc:9460"}
            - {name: HOLDFAST_META, value: "data"}
            - {name: HOLDFAST_LOG, value: info}
            - {name: HOLDFAST_CHART_NAMESPACE, value: "holdfast"}
            - {name: HOLDFAST_CHART_HAS_NODES, value: "yes"}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          # Only such a pod may mount something that other pods see.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
      volumes:
        - name: kubelet
          hostPath: {path: /var/lib/kubelet, type: Directory}
---
# Source: holdfast/templates/node.yaml
# Keeps the mounts. Such a pod leaves them to the next one, unless Linux is older than 6.9.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: holdfast-mounts}
spec:
  selector: {matchLabels: {app: holdfast-mounts}}
  # In a rolling update the new pod starts first. So programs wait for no image, and one that fails replaces no pod.
  updateStrategy: {type: OnDelete, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  minReadySeconds: 5
  template:
    metadata:
      labels: {app: holdfast-mounts}
      annotations: {holdfast.io/hands-over: "yes"}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 300
      # Mounts go on while the pods' network is restarted.
      hostNetwork: true
      # A mount looks up the groups and signals of the processes that use it.
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      tolerations:
        - operator: Exists
      containers:
        - name: mounts
          image: holdfast:0.10.0
          imagePullPolicy: IfNotPresent
          command: [holdfast, csi, mounts, --kubelet-dir, /var/lib/kubelet]
          # The pod is ready once this has passed, and stays so: Kubernetes would replace an old pod that is not ready,
          # however bad the new one is. A restart would help nobody, so the probe never gives up.
          startupProbe:
            exec: {command: [sh, -c, "test -e /ready && test -d /var/lib/kubelet/pods"]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 999999999
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOLDFAST_CSI_READY_FILE, value: /ready}
            - {name: HOLDFAST_CLUSTER, value: "holdfast-metad-0.holdfast-metad.holdfast.svc:9460,holdfast-metad-1.holdfast-metad.holdfast.svc:9460,holdfast-metad-2.holdfast-metad.holdfast.svc:9460"}
            - {name: HOLDFAST_META, value: "data"}
            - {name: HOLDFAST_LOG, value: info}
            - {name: HOLDFAST_CHART_NAMESPACE, value: "holdfast"}
            - {name: HOLDFAST_CHART_HAS_NODES, value: "yes"}
            - {name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.pem}
            - {name: HOLDFAST_TLS_CERT, value: /etc/holdfast/client.pem}
            - {name: HOLDFAST_TLS_KEY, value: /etc/holdfast/client.key}
          resources:
            requests:
              cpu: 100m
              memory: 512Mi
          # Only such a pod may mount something that other pods see.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: tls, mountPath: /etc/holdfast, readOnly: true}
      volumes:
        - name: kubelet
          hostPath: {path: /var/lib/kubelet, type: Directory}
        - name: tls
          secret: {secretName: holdfast-client, defaultMode: 0400}
---
# Source: holdfast/templates/controller.yaml
apiVersion: apps/v1
kind: Deployment
metadata: {name: holdfast-controller}
spec:
  replicas: 1
  selector: {matchLabels: {app: holdfast-controller}}
  template:
    metadata:
      labels: {app: holdfast-controller}
      annotations: {kubectl.kubernetes.io/default-container: controller}
    spec:
      serviceAccountName: holdfast-controller
      containers:
        - name: controller
          image: holdfast:0.10.0
          imagePullPolicy: IfNotPresent
          command: [holdfast, csi, controller]
          env:
            - {name: HOLDFAST_CLUSTER, value: "holdfast-metad-0.holdfast-metad.holdfast.svc:9460,holdfast-metad-1.holdfast-metad.holdfast.svc:9460,holdfast-metad-2.holdfast-metad.holdfast.svc:9460"}
            - {name: HOLDFAST_META, value: "data"}
            - {name: HOLDFAST_LOG, value: info}
            - {name: HOLDFAST_CHART_NAMESPACE, value: "holdfast"}
            - {name: HOLDFAST_CHART_HAS_NODES, value: "yes"}
            - {name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.pem}
            - {name: HOLDFAST_TLS_CERT, value: /etc/holdfast/client.pem}
            - {name: HOLDFAST_TLS_KEY, value: /etc/holdfast/client.key}
          readinessProbe: {exec: {command: [holdfast, volumes]}, timeoutSeconds: 10}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: tls, mountPath: /etc/holdfast, readOnly: true}
      volumes:
        - {name: socket, emptyDir: {}}
        - name: tls
          secret: {secretName: holdfast-client, defaultMode: 0400}
---
# Source: holdfast/templates/upkeep.yaml
# Backups, checks and a scrub for all volumes. At an update the new pod stands by until the old one has ended.
apiVersion: apps/v1
kind: Deployment
metadata: {name: holdfast-upkeep}
spec:
  replicas: 1
  selector: {matchLabels: {app: holdfast-upkeep}}
  template:
    metadata:
      labels: {app: holdfast-upkeep}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      containers:
        - name: upkeep
          image: holdfast:0.10.0
          imagePullPolicy: IfNotPresent
          command: [holdfast, upkeep]
          args: []
          env:
            - {name: HOLDFAST_CLUSTER, value: "holdfast-metad-0.holdfast-metad.holdfast.svc:9460,holdfast-metad-1.holdfast-metad.holdfast.svc:9460,holdfast-metad-2.holdfast-metad.holdfast.svc:9460"}
            - {name: HOLDFAST_META, value: "data"}
            - {name: HOLDFAST_LOG, value: info}
            - {name: HOLDFAST_CHART_NAMESPACE, value: "holdfast"}
            - {name: HOLDFAST_CHART_HAS_NODES, value: "yes"}
            - {name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.pem}
            - {name: HOLDFAST_TLS_CERT, value: /etc/holdfast/admin.pem}
            - {name: HOLDFAST_TLS_KEY, value: /etc/holdfast/admin.key}
            # For `holdfast format` in this pod, which does not run as root.
            - {name: HOLDFAST_TRASH_DAYS, value: "7"}
            - {name: HOLDFAST_ROOT_OWNER, value: "0:0"}
          # Only an administrator gets an answer. So a pod with a wrong certificate replaces none that makes backups.
          readinessProbe: {exec: {command: [holdfast, access, list]}, timeoutSeconds: 10}
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: sort, mountPath: /var/tmp}
            - {name: tls, mountPath: /etc/holdfast, readOnly: true}
      volumes:
        - {name: sort, emptyDir: {}}
        - {name: tls, secret: {secretName: holdfast-admin, defaultMode: 0440}}
---
# Source: holdfast/templates/metad.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: holdfast-metad}
spec:
  serviceName: holdfast-metad
  replicas: 3
  podManagementPolicy: Parallel
  # A node is ready when it has caught up. It also does not vote in the first second after its start.
  minReadySeconds: 5
  selector: {matchLabels: {app: holdfast-metad}}
  template:
    metadata:
      labels: {app: holdfast-metad}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-cluster-critical
      # A node hands its leadership over and ends within a second.
      terminationGracePeriodSeconds: 30
      securityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, runAsNonRoot: true}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: holdfast-metad}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{"labelSelector":{"matchLabels":{"app":"holdfast-metad"}},"topologyKey":"kubernetes.io/hostname"}]
      containers:
        - name: metad
          image: holdfast:0.10.0
          imagePullPolicy: IfNotPresent
          # The pod's number says which node it is. The first one founds the cluster, if there is none.
          command:
            - sh
            - -ec
            - |
              number=${HOSTNAME##*-}
              if [ "$number" = 0 ]; then set -- --init; fi
              # It sizes its caches from the memory that its pod requests. It needs 256 MiB.
              if [ "$REQUEST_MIB" != 0 ]; then
                export HOLDFAST_METAD_MEMORY_MIB=$((REQUEST_MIB > 256 ? REQUEST_MIB : 256))
              fi
              exec metad --id $((number + 1)) "$@"
            - metad
          env:
            - name: HOLDFAST_METAD_PEERS
              value: 1=holdfast-metad-0.holdfast-metad.holdfast.svc:9460,2=holdfast-metad-1.holdfast-metad.holdfast.svc:9460,3=holdfast-metad-2.holdfast-metad.holdfast.svc:9460
            - {name: REQUEST_MIB, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}
            - {name: HOLDFAST_METAD_LISTEN, value: "[::]:9460"}
            - {name: HOLDFAST_METAD_DATA_DIR, value: /var/lib/holdfast/data}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HOLDFAST_METAD_TLS_CA, value: /etc/holdfast/ca.pem}
            - {name: HOLDFAST_METAD_TLS_CERT, value: /etc/holdfast/$(POD).pem}
            - {name: HOLDFAST_METAD_TLS_KEY, value: /etc/holdfast/$(POD).key}
            - {name: HOLDFAST_METAD_SECRETS_KEY, value: /etc/holdfast/secrets.key}
            # Only for a new cluster. An older one stays as it is.
            - {name: HOLDFAST_METAD_ENFORCE_GRANTS, value: "true"}
          ports: [{name: metad, containerPort: 9460}]
          # The port for this listens on loopback.
          readinessProbe:
            exec: {command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/9470 && printf 'GET /ready HTTP/1.0\\r\\n\\r\\n' >&3 && head -n 1 <&3 | grep -q ' 200 '"]}
            periodSeconds: 5
            timeoutSeconds: 4
          # A node with millions of files may need minutes to read its log and state.
          startupProbe:
            exec: {command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/9470 && printf 'GET /health HTTP/1.0\\r\\n\\r\\n' >&3 && head -n 1 <&3 | grep -q ' 200 '"]}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            exec: {command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/9470 && printf 'GET /health HTTP/1.0\\r\\n\\r\\n' >&3 && head -n 1 <&3 | grep -q ' 200 '"]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: tls, mountPath: /etc/holdfast, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: holdfast-metad, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
# Source: holdfast/templates/renewal.yaml
apiVersion: batch/v1
kind: CronJob
metadata: {name: holdfast-renew}
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata: {labels: {app: holdfast-renew}}
        spec:
          restartPolicy: Never
          serviceAccountName: holdfast-renew
          securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
          containers:
            - name: renew
              image: holdfast:0.10.0
              imagePullPolicy: IfNotPresent
              command: [holdfast, csi, renew, --authority=/etc/holdfast-authority, --namespace=holdfast]
              args: ["holdfast-client","holdfast-metad","holdfast-admin"]
              env: [{name: HOLDFAST_LOG, value: info}]
              resources: {requests: {cpu: 10m, memory: 32Mi}}
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              volumeMounts: [{name: authority, mountPath: /etc/holdfast-authority, readOnly: true}]
          volumes: [{name: authority, secret: {secretName: "holdfast-authority", defaultMode: 0440}}]
---
# Source: holdfast/templates/node.yaml
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.holdfast.io}
spec:
  attachRequired: false
  podInfoOnMount: false
  # Brings the renewed Secret of a namespace to its running mounts. The driver itself may read no Secret.
  requiresRepublish: true
  # The driver gives a new volume to the pod's fsGroup. If Kubernetes did it, it would change all files at each start of
  # a pod, which takes long and fights with other pods.
  fsGroupPolicy: None
