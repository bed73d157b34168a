{{- $hook := "helm.sh/hook-delete-policy: \"before-hook-creation,hook-succeeded\", helm.sh/hook-output-log-policy: hook-failed" }}
# Helm does not notice that the pods of a DaemonSet are refused, but it fails with this one. So the installation also
# fails where a default of the cluster forbids the driver. Helm's message has the pod's name.
apiVersion: v1
kind: Pod
metadata:
  name: holdfast-needs-the-label-pod-security-enforce-privileged
  annotations: {helm.sh/hook: pre-install, {{ $hook }}}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  hostNetwork: {{ dig "hostNetwork" true .Values.driver }}
  hostPID: true
  {{- include "holdfast.pod" (dict "root" . "on" (.Values.controller | default dict)) | nindent 2 }}
  containers:
    - name: admitted
      image: {{ .Values.image }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      command: [holdfast, --version]
      resources: {requests: {cpu: 10m, memory: 32Mi}}
      securityContext: {privileged: true}
{{- if not .Values.cluster }}
---
# Helm ends all pods at once, and a mount saves nothing without the metadata nodes. So it must wait for the last mount.
apiVersion: v1
kind: Pod
metadata:
  name: holdfast-no-claim-is-mounted
  annotations: {helm.sh/hook: pre-delete, {{ $hook }}}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
  {{- include "holdfast.pod" (dict "root" . "on" (.Values.controller | default dict)) | nindent 2 }}
  containers:
    - name: unused
      image: {{ .Values.image }}
      imagePullPolicy: {{ .Values.imagePullPolicy }}
      command: [holdfast, csi, unused]
      {{- include "holdfast.smallContainer" . | nindent 6 }}
      env: {{- include "holdfast.plainEnv" . | replace "value: info" "value: warn" | nindent 8 }}
  {{- with .Values.metad.tlsSecret }}
        - {name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.pem}
        - {name: HOLDFAST_TLS_CERT, value: /etc/holdfast/node.pem}
        - {name: HOLDFAST_TLS_KEY, value: /etc/holdfast/node.key}
      volumeMounts: [{name: tls, mountPath: /etc/holdfast, readOnly: true}]
  # The certificate of a node sees the mounts of all tenants, and exists also without upkeep.
  volumes:
    - name: tls
      secret:
        secretName: {{ . }}
        defaultMode: 0440
        items: [{key: ca.pem, path: ca.pem}, {key: holdfast-metad-0.pem, path: node.pem}, {key: holdfast-metad-0.key, path: node.key}]
  {{- end }}
{{- end }}
