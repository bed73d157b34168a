{{- if include "holdfast.hasVolumeSnapshots" . }}
{{- $values := .Values.volumeSnapshots | default dict }}
# For the snapshotter beside the controller, and for claims that begin with a snapshot.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: holdfast-snapshotter}
rules:
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: holdfast-snapshotter}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: holdfast-snapshotter}
subjects: [{kind: ServiceAccount, name: holdfast-controller, namespace: {{ .Release.Namespace }}}]
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ $values.className | default "holdfast" | quote }}
  # Each driver has a default class of its own.
  annotations: {snapshot.storage.kubernetes.io/is-default-class: "true"}
driver: csi.holdfast.io
deletionPolicy: {{ $values.deletionPolicy | default "Delete" }}
{{- end }}
{{- $schedule := .Values.snapshotSchedule | default dict }}
{{- if $schedule.cron }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: holdfast-snapshots}
spec:
  schedule: {{ $schedule.cron | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A second try for one claim would give all others one more snapshot, and take their oldest.
      backoffLimit: 0
      template:
        metadata: {labels: {app: holdfast-snapshots}}
        spec:
          restartPolicy: Never
          serviceAccountName: holdfast-controller
          {{- include "holdfast.pod" (dict "root" . "on" (.Values.controller | default dict)) | nindent 10 }}
          containers:
            - name: snapshots
              image: {{ .Values.image }}
              imagePullPolicy: {{ .Values.imagePullPolicy }}
              command: [holdfast, csi, snapshot]
              args:
                - --keep={{ $schedule.keep | default 7 | int64 }}
                {{- with $schedule.selector }}
                - {{ printf "--selector=%s" . | quote }}
                {{- end }}
              env: {{- include "holdfast.env" . | nindent 16 }}
              {{- include "holdfast.smallContainer" . | nindent 14 }}
              volumeMounts: {{- include "holdfast.tlsMount" . | default "[]" | nindent 16 }}
          volumes: {{- include "holdfast.tlsVolume" . | default "[]" | nindent 12 }}
{{- end }}
