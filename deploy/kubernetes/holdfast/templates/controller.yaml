# Makes a volume for each claim. One is enough: nothing waits for it but new claims.
apiVersion: v1
kind: ServiceAccount
metadata: {name: holdfast-controller{{ with (.Values.controller | default dict).serviceAccountAnnotations }}, annotations: {{ toJson . }}{{ end }}}
---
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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: holdfast-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: holdfast-controller}
subjects: [{kind: ServiceAccount, name: holdfast-controller, namespace: {{ .Release.Namespace }}}]
---
{{- $snapshots := include "holdfast.hasVolumeSnapshots" . }}
{{- $access := .Values.storeAccess | default dict }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: holdfast-controller}
spec:
  replicas: 1
  selector: {matchLabels: {app: holdfast-controller}}
  template:
    metadata:
      labels: {app: holdfast-controller{{ include "holdfast.storeLabels" $access }}}
      annotations: {kubectl.kubernetes.io/default-container: controller}
    spec:
      serviceAccountName: holdfast-controller
      {{- include "holdfast.pod" (dict "root" . "on" (.Values.controller | default dict)) | nindent 6 }}
      containers:
        - name: controller
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [holdfast, csi, controller{{ if $snapshots }}, --claims, --listen, /csi/csi.sock{{ end }}]
          env: {{- include "holdfast.env" . | nindent 12 }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          readinessProbe: {exec: {command: [holdfast, volumes]}, timeoutSeconds: 10}
          {{- include "holdfast.smallContainer" . | nindent 10 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            {{- include "holdfast.tlsMount" . | nindent 12 }}
            {{- include "holdfast.storeMount" $access | nindent 12 }}
        {{- if $snapshots }}
        - name: snapshotter
          image: {{ (.Values.volumeSnapshots | default dict).image | default "registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0" }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          args: [--csi-address=/csi/csi.sock]
          {{- include "holdfast.smallContainer" . | nindent 10 }}
          volumeMounts: [{name: socket, mountPath: /csi}]
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- include "holdfast.tlsVolume" . | nindent 8 }}
        {{- include "holdfast.storeVolume" $access | nindent 8 }}
