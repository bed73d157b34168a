# Some clusters allow system-node-critical outside of kube-system only where a quota names it (GKE).
apiVersion: v1
kind: ResourceQuota
metadata: {name: holdfast-critical}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.holdfast.io}
spec:
  attachRequired: false
  podInfoOnMount: false
  # The driver gives a new volume to the pod's fsGroup. If Kubernetes did it, it would change all files at each start of
  # a pod, which takes long and fights with other pods.
  fsGroupPolicy: None
---
# Puts volumes into pods. It may be updated at any time: the mounts are not in these pods.
{{ include "holdfast.daemonSet" (dict "root" . "name" "node" "strategy" "RollingUpdate" "grace" 5) }}
---
# Keeps the mounts. If such a pod ends, the pods of its machine lose their volumes until they are started again. So an
# update does not restart it: drain the machine, and delete the pod then.
{{ include "holdfast.daemonSet" (dict "root" . "name" "mounts" "strategy" "OnDelete" "grace" 300) }}
