{{- $label := "pod-security.kubernetes.io/enforce" }}
{{- $level := dig "metadata" "labels" $label "privileged" (lookup "v1" "Namespace" "" .Release.Namespace) }}
{{- if ne $level "privileged" }}
{{- fail (printf "the Pod Security level %s allows no pod of the driver: run `kubectl label --overwrite namespace %s %s=privileged`" $level .Release.Namespace $label) }}
{{- end }}
# Some clusters allow these classes outside of kube-system only where a quota names them (GKE).
apiVersion: v1
kind: ResourceQuota
metadata: {name: holdfast-critical}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
---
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
---
# Puts volumes into pods, and holds the mounts while their pod is replaced. Only then does it need time to end.
{{ include "holdfast.daemonSet" (dict "root" . "name" "node" "strategy" "RollingUpdate" "grace" 340) }}
---
# Keeps the mounts. Such a pod leaves them to the next one, unless Linux is older than 6.9.
{{ include "holdfast.daemonSet" (dict "root" . "name" "mounts" "strategy" (include "holdfast.mountsUpdate" .) "grace" 300) }}
