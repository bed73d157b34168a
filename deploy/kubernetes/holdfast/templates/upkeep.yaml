{{- $own := .Values.upkeep | default dict }}
{{- if not (or $own.declineBackups (and $own.enabled (dig "replicas" 1 $own))) }}
{{- fail "this release would make no backups, so its volumes would be lost with the disks of the metadata nodes: set upkeep.enabled=true with at least one replica, or upkeep.declineBackups=true" }}
{{- end }}
{{- if $own.enabled }}
{{- if and .Values.tlsSecret $own.tlsSecret }}
{{- include "holdfast.upgradeNeeds" (dict "root" . "secret" $own.tlsSecret "files" "holdfast-setup/admin" "for" "backups") }}
{{- else if and .Values.tlsSecret .Release.IsInstall (not .Values.cluster) }}
{{- fail "a new cluster enforces grants, so upkeep needs an administrator's certificate: set upkeep.tlsSecret" }}
{{- end }}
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
            # For `holdfast format` in this pod, which does not run as root.
            - {name: HOLDFAST_TRASH_DAYS, value: "7"}
            - {name: HOLDFAST_ROOT_OWNER, value: "0:0"}
            {{- include "holdfast.keyEnv" .Values.encryptSecret | nindent 12 }}
            {{- if $own.backupKeySecret }}
            - {name: HOLDFAST_BACKUP_KEY, value: /etc/holdfast-backup/backup.key}
            {{- end }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          # Only an administrator gets an answer. So a pod with a wrong certificate replaces none that makes backups.
          readinessProbe: {exec: {command: [holdfast, access, list]}, timeoutSeconds: 10}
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
