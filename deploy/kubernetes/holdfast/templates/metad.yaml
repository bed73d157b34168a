{{- if not .Values.cluster }}
{{- $class := .Values.metad.storageClass | default (and .Values.storageClass.default .Values.storageClass.name) }}
{{- $isOwnClass := and .Values.storageClass.create (eq (toString $class) (toString .Values.storageClass.name)) }}
{{- /* A release that runs has its disks already. */}}
{{- if and .Release.IsInstall $isOwnClass }}
{{- fail "the metadata nodes cannot keep their data on Holdfast: set metad.storageClass to a class of disks" }}
{{- end }}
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: holdfast-metad}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: holdfast-metad}}
---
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
      {{- if .Values.metad.openMetrics }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9470"}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- with dig "priorityClassName" "system-cluster-critical" .Values.metad }}
      priorityClassName: {{ . }}
      {{- end }}
      # A node hands its leadership over and ends within a second.
      terminationGracePeriodSeconds: 30
      {{- include "holdfast.pod" (dict "root" . "on" .Values.metad) | nindent 6 }}
      securityContext: {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, runAsNonRoot: true}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: holdfast-metad}}
      affinity:
        podAntiAffinity:
          {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" "holdfast-metad")) }}
          {{- if eq .Values.metad.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $apart }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $apart }}}]
          {{- end }}
      containers:
        - name: metad
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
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
              value: {{ range $i := until 3 }}{{ if $i }},{{ end }}{{ add1 $i }}=holdfast-metad-{{ $i }}.holdfast-metad.{{ $.Release.Namespace }}.svc:9460{{ end }}
            - {name: REQUEST_MIB, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}
            - {name: HOLDFAST_METAD_LISTEN, value: "[::]:9460"}
            - {name: HOLDFAST_METAD_DATA_DIR, value: /var/lib/holdfast/data}
            {{- if .Values.metad.tlsSecret }}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HOLDFAST_METAD_TLS_CA, value: /etc/holdfast/ca.pem}
            - {name: HOLDFAST_METAD_TLS_CERT, value: /etc/holdfast/$(POD).pem}
            - {name: HOLDFAST_METAD_TLS_KEY, value: /etc/holdfast/$(POD).key}
            - {name: HOLDFAST_METAD_SECRETS_KEY, value: /etc/holdfast/secrets.key}
            # Only for a new cluster. An older one stays as it is.
            - {name: HOLDFAST_METAD_ENFORCE_GRANTS, value: "true"}
            {{- else }}
            - {name: HOLDFAST_METAD_INSECURE, value: "true"}
            {{- end }}
          {{- if .Values.metad.openMetrics }}
            - {name: HOLDFAST_METAD_ADMIN_LISTEN, value: "[::]:9470"}
          {{- end }}
          ports: [{name: metad, containerPort: 9460}{{ if .Values.metad.openMetrics }}, {name: metrics, containerPort: 9470}{{ end }}]
          # The port for this listens on loopback.
          readinessProbe:
            exec: {command: [bash, -c, {{ include "holdfast.ask" "ready" | quote }}]}
            periodSeconds: 5
            timeoutSeconds: 4
          # A node with millions of files may need minutes to read its log and state.
          startupProbe:
            exec: {command: [bash, -c, {{ include "holdfast.ask" "health" | quote }}]}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            exec: {command: [bash, -c, {{ include "holdfast.ask" "health" | quote }}]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- toYaml .Values.metad.resources | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            {{- if .Values.metad.tlsSecret }}
            - {name: tls, mountPath: /etc/holdfast, readOnly: true}
            {{- end }}
      {{- if .Values.metad.tlsSecret }}
      volumes:
        - name: tls
          secret: {secretName: {{ .Values.metad.tlsSecret }}, defaultMode: 0440}
      {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.metad.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.metad.storage }}}}
{{- end }}
