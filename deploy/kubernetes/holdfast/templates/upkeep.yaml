{{- $own := .Values.upkeep | default dict }}
{{- if $own.enabled }}
{{- $access := include "holdfast.storeAccess" (dict "own" $own.storeAccess "shared" $.Values.storeAccess) | fromJson }}
# Backups, checks and a scrub for all volumes. At an update the new pod stands by until the old one has ended.
apiVersion: apps/v1
kind: Deployment
metadata: {name: holdfast-upkeep}
spec:
  replicas: {{ dig "replicas" 1 $own }}
  selector: {matchLabels: {app: holdfast-upkeep}}
  template:
    metadata:
      labels: {app: holdfast-upkeep{{ include "holdfast.storeLabels" $access }}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      {{- include "holdfast.pod" (dict "root" . "on" $own "access" $access) | nindent 6 }}
      containers:
        - name: upkeep
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [holdfast, upkeep]
          args: {{ $own.flags | default list | toJson }}
          env:
            {{- include "holdfast.env" . | replace "/client." (empty $own.tlsSecret | ternary "/client." "/admin.") | nindent 12 }}
            {{- include "holdfast.keyEnv" .Values.encryptSecret | nindent 12 }}
            {{- if $own.backupKeySecret }}
            - {name: HOLDFAST_BACKUP_KEY, value: /etc/holdfast-backup/backup.key}
            {{- end }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          resources: {{- toYaml ($own.resources | default dict) | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: sort, mountPath: /var/tmp}
            {{- if $own.backupKeySecret }}
            - {name: backup-key, mountPath: /etc/holdfast-backup, readOnly: true}
            {{- end }}
            {{- include "holdfast.tlsMount" . | nindent 12 }}
            {{- include "holdfast.storeMount" $access | nindent 12 }}
            {{- include "holdfast.keyMount" .Values.encryptSecret | nindent 12 }}
      volumes:
        - {name: sort, emptyDir: {}}
        {{- if $own.backupKeySecret }}
        - {name: backup-key, secret: {secretName: {{ quote $own.backupKeySecret }}, defaultMode: 0440}}
        {{- end }}
        {{- if .Values.tlsSecret }}
        - {name: tls, secret: {secretName: {{ $own.tlsSecret | default .Values.tlsSecret }}, defaultMode: 0440}}
        {{- end }}
        {{- include "holdfast.keyVolume" .Values.encryptSecret | nindent 8 }}
        {{- include "holdfast.storeVolume" $access | nindent 8 }}
{{- end }}
