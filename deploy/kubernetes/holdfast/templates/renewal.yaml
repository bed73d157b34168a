{{- $authority := dig "authoritySecret" "holdfast-authority" (.Values.renewal | default dict) }}
{{- if and $authority .Values.tlsSecret (not .Values.cluster) }}
{{- include "holdfast.upgradeNeeds" (dict "root" . "secret" $authority "for" "the renewal of certificates" "or" ", or set renewal.authoritySecret=\"\" and renew them yourself" "files" "holdfast-setup/authority/ca.pem,holdfast-setup/authority/ca.key") }}
{{- $secrets := list .Values.tlsSecret .Values.metad.tlsSecret }}
{{- range $name := list "upkeep" "gateway" "webdav" "proxy" "cacheGroup" }}
{{- $part := get $.Values $name | default dict }}
{{- if or $part.enabled $part.name }}{{ $secrets = append $secrets $part.tlsSecret }}{{ end }}
{{- end }}
{{- $secrets = compact $secrets | toStrings | uniq }}
# Renews the certificates of the chart's pods in their last year. No other pod has the key of the authority.
apiVersion: v1
kind: ServiceAccount
metadata: {name: holdfast-renew}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: holdfast-renew}
rules: [{apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $secrets }}, verbs: [get, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: holdfast-renew}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: holdfast-renew}
subjects: [{kind: ServiceAccount, name: holdfast-renew, namespace: {{ .Release.Namespace }}}]
---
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
          {{- include "holdfast.pod" (dict "root" . "on" (.Values.controller | default dict)) | nindent 10 }}
          containers:
            - name: renew
              image: {{ .Values.image }}
              imagePullPolicy: {{ .Values.imagePullPolicy }}
              command: [holdfast, csi, renew, --authority=/etc/holdfast-authority, --namespace={{ .Release.Namespace }}]
              args: {{ toJson $secrets }}
              env: [{name: HOLDFAST_LOG, value: info}]
              {{- include "holdfast.smallContainer" . | nindent 14 }}
              volumeMounts: [{name: authority, mountPath: /etc/holdfast-authority, readOnly: true}]
          volumes: [{name: authority, secret: {secretName: {{ quote $authority }}, defaultMode: 0440}}]
{{- end }}
