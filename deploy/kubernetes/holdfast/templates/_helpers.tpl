{{- /* Where the metadata cluster is. */ -}}
{{- define "holdfast.cluster" -}}
{{- if .Values.cluster -}}
{{ .Values.cluster }}
{{- else -}}
{{- range $i := until 3 }}{{ if $i }},{{ end }}holdfast-metad-{{ $i }}.holdfast-metad.{{ $.Release.Namespace }}.svc:9460{{ end -}}
{{- end -}}
{{- end -}}

{{- /* Environment of every holdfast process. The last two make `holdfast doctor` give advice for pods. */ -}}
{{- define "holdfast.plainEnv" -}}
- {name: HOLDFAST_CLUSTER, value: {{ include "holdfast.cluster" . | quote }}}
- {name: HOLDFAST_META, value: {{ .Values.volume | quote }}}
- {name: HOLDFAST_LOG, value: info}
- {name: HOLDFAST_CHART_NAMESPACE, value: {{ .Release.Namespace | quote }}}
{{- if not .Values.cluster }}
- {name: HOLDFAST_CHART_HAS_NODES, value: "yes"}
{{- end }}
{{- end -}}

{{- /* The same, with the certificate. */ -}}
{{- define "holdfast.env" -}}
{{ include "holdfast.plainEnv" . }}
{{- if .Values.tlsSecret }}
- {name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.pem}
- {name: HOLDFAST_TLS_CERT, value: /etc/holdfast/client.pem}
- {name: HOLDFAST_TLS_KEY, value: /etc/holdfast/client.key}
{{- end }}
{{- end -}}

{{- define "holdfast.tlsMount" -}}
{{- if .Values.tlsSecret }}
- {name: tls, mountPath: /etc/holdfast, readOnly: true}
{{- end }}
{{- end -}}

{{- define "holdfast.tlsVolume" -}}
{{- if .Values.tlsSecret }}
- name: tls
  secret: {secretName: {{ .Values.tlsSecret }}, defaultMode: 0400}
{{- end }}
{{- end -}}

{{- /* Refuses an upgrade whose new pod would wait unnoticed for a Secret. `helm template` sees no cluster. */ -}}
{{- define "holdfast.upgradeNeeds" -}}
{{- $namespace := .root.Release.Namespace -}}
{{- if and .root.Release.IsUpgrade (lookup "v1" "Namespace" "" $namespace) (not (lookup "v1" "Secret" $namespace (toString .secret))) -}}
{{- fail (printf "the Secret %v is missing, which is needed for %s: run `kubectl -n %s create secret generic %v --from-file=%s`%s" .secret .for $namespace .secret .files (.or | default "")) -}}
{{- end -}}
{{- end -}}

{{- /* The keys of encrypted volumes. Each takes the name of their Secret, which may be empty. */ -}}
{{- define "holdfast.keyEnv" -}}
{{- if . }}
- {name: HOLDFAST_ENCRYPT_KEY, value: /etc/holdfast-key/volume.key}
{{- end }}
{{- end -}}

{{- define "holdfast.keyMount" -}}
{{- if . }}
- {name: key, mountPath: /etc/holdfast-key, readOnly: true}
{{- end }}
{{- end -}}

{{- define "holdfast.keyVolume" -}}
{{- if . }}
- name: key
  secret: {secretName: {{ toString . | quote }}, defaultMode: 0400, items: [{key: volume.key, path: volume.key}]}
{{- end }}
{{- end -}}

{{- /* A certificate for a Service, and its authority, whose key is not kept. An upgrade keeps both. */ -}}
{{- define "holdfast.httpsSecret" -}}
{{- $name := print .service "-https" -}}
{{- $data := (lookup "v1" "Secret" .root.Release.Namespace $name).data -}}
{{- if not $data -}}
  {{- $host := printf "%s.%s" .service .root.Release.Namespace -}}
  {{- $hosts := list .service $host (print $host ".svc") (print $host ".svc.cluster.local") "localhost" -}}
  {{- $authority := genCA (print .service " authority") 3650 -}}
  {{- $made := genSignedCert .service (list "127.0.0.1") $hosts 3650 $authority -}}
  {{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) -}}
{{- end -}}
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}}
type: kubernetes.io/tls
data: {{- toYaml $data | nindent 2 }}
{{- end -}}

{{- /* As JSON. A component's own identity replaces the shared one, but the store's authority stays. */ -}}
{{- define "holdfast.storeAccess" -}}
{{- $shared := .shared | default dict -}}
{{- $own := .own | default $shared | deepCopy -}}
{{- if not (hasKey $own "caSecret") }}{{ $own = merge $own (pick $shared "caSecret") }}{{ end -}}
{{- toJson $own -}}
{{- end -}}

{{- /* For pods that reach the object store. Each takes the value storeAccess. */ -}}
{{- define "holdfast.storeLabels" -}}
{{- range $name, $value := .podLabels }}, {{ quote $name }}: {{ quote $value }}{{ end -}}
{{- end -}}

{{- define "holdfast.storeEnv" -}}
{{- with .env }}{{ toYaml . }}{{ end -}}
{{- if .caSecret }}
- {name: SSL_CERT_FILE, value: /etc/holdfast-store/ca.pem}
{{- end }}
{{- end -}}

{{- define "holdfast.storeMount" -}}
{{- if .caSecret }}
- {name: store-ca, mountPath: /etc/holdfast-store, readOnly: true}
{{- end }}
{{- end -}}

{{- define "holdfast.storeVolume" -}}
{{- with .caSecret }}
- name: store-ca
  secret: {secretName: {{ quote . }}, items: [{key: ca.pem, path: ca.pem}]}
{{- end }}
{{- end -}}

{{- /* Where a pod may run, its service account, and the names of the Secrets for its image. */ -}}
{{- define "holdfast.pod" -}}
{{- with (.access | default dict).serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .on.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .on.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- /* A container that needs little, and no privilege. */ -}}
{{- define "holdfast.smallContainer" -}}
resources: {requests: {cpu: 10m, memory: 32Mi}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end -}}

{{- /* For a pod that listens before it has opened its volume. Takes the volume's name. */ -}}
{{- define "holdfast.hasVolumeProbe" -}}
startupProbe: {exec: {command: [holdfast, status, {{ quote . }}]}, periodSeconds: 5, timeoutSeconds: 10, failureThreshold: 120}
{{- end -}}

{{- /* Empty if the driver serves no VolumeSnapshots. */ -}}
{{- define "holdfast.hasVolumeSnapshots" -}}
{{- $wanted := toString (dig "enabled" "auto" (.Values.volumeSnapshots | default dict)) -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1")) -}}
yes
{{- end -}}
{{- end -}}

{{- /* Asks a metadata node how it is, on its own machine. */ -}}
{{- define "holdfast.ask" -}}
exec 3<>/dev/tcp/127.0.0.1/9470 && printf 'GET /{{ . }} HTTP/1.0\r\n\r\n' >&3 && head -n 1 <&3 | grep -q ' 200 '
{{- end -}}

{{- /* RollingUpdate only if the cluster shows that each pod of the mounts can leave them to the next one. */ -}}
{{- define "holdfast.mountsUpdate" -}}
{{- $strategy := .Values.driver.updateStrategy | default "auto" -}}
{{- if eq $strategy "auto" -}}
  {{- $nodes := (lookup "v1" "Node" "" "").items -}}
  {{- $strategy = empty $nodes | ternary "OnDelete" "RollingUpdate" -}}
  {{- range $nodes -}}
    {{- $kernel := regexFind "^[0-9]+[.][0-9]+" .status.nodeInfo.kernelVersion | default "0.0" -}}
    {{- if semverCompare "<6.9" $kernel }}{{ $strategy = "OnDelete" }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $strategy -}}
{{- end -}}

{{- /* A pod on each machine that works on its mounts. */ -}}
{{- define "holdfast.daemonSet" -}}
{{- $values := .root.Values -}}
{{- $key := and (eq .name "mounts") $values.encryptSecret -}}
{{- $access := and (eq .name "mounts") $values.storeAccess | default dict -}}
{{- $metricsPort := and (eq .name "node") $values.driver.openMetrics ($values.driver.metricsPort | default 9567) -}}
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: holdfast-{{ .name }}}
spec:
  selector: {matchLabels: {app: holdfast-{{ .name }}}}
  {{- if eq .name "mounts" }}
  # In a rolling update the new pod starts first. So programs wait for no image, and one that fails replaces no pod.
  updateStrategy: {type: {{ .strategy }}, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  minReadySeconds: 5
  {{- else }}
  updateStrategy: {type: {{ .strategy }}}
  {{- end }}
  template:
    metadata:
      labels: {app: holdfast-{{ .name }}{{ include "holdfast.storeLabels" $access }}}
      {{- if eq .name "mounts" }}
      {{- /* The chart of 0.8 replaces only pods that have it. */}}
      annotations: {holdfast.io/hands-over: "yes"}
      {{- else if $metricsPort }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "{{ $metricsPort }}"}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: {{ .grace }}
      # Mounts go on while the pods' network is restarted.
      hostNetwork: {{ dig "hostNetwork" true $values.driver }}
      {{- if eq .name "mounts" }}
      # A mount looks up the groups and signals of the processes that use it.
      hostPID: true
      {{- end }}
      dnsPolicy: ClusterFirstWithHostNet
      {{- include "holdfast.pod" (dict "root" .root "on" $values.driver "access" $access) | nindent 6 }}
      containers:
        - name: {{ .name }}
          image: {{ $values.image }}
          imagePullPolicy: {{ $values.imagePullPolicy }}
          command: [holdfast, csi, {{ .name }}, --kubelet-dir, {{ $values.driver.kubeletDir }}]
          {{- with $metricsPort }}
          args: ["--metrics=[::]:{{ . }}"]
          ports: [{name: metrics, containerPort: {{ . }}}]
          {{- end }}
          # The pod is ready once this has passed, and stays so: Kubernetes would replace an old pod that is not ready,
          # however bad the new one is. A restart would help nobody, so the probe never gives up.
          startupProbe:
            exec: {command: [sh, -c, "test -e /ready && test -d {{ $values.driver.kubeletDir }}/pods"]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 999999999
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOLDFAST_CSI_READY_FILE, value: /ready}
            {{- /* The node driver never calls the cluster, so a wrong certificate cannot stop it. */}}
            {{- include (eq .name "mounts" | ternary "holdfast.env" "holdfast.plainEnv") .root | nindent 12 }}
            {{- include "holdfast.keyEnv" $key | nindent 12 }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          {{- if eq .name "mounts" }}
          resources: {{- toYaml $values.driver.resources | nindent 12 }}
          {{- else }}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          {{- end }}
          # Only such a pod may mount something that other pods see.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: kubelet, mountPath: {{ $values.driver.kubeletDir }}, mountPropagation: Bidirectional}
            {{- if and $values.driver.cacheDir (eq .name "mounts") }}
            - {name: cache, mountPath: {{ $values.driver.cacheDir }}}
            {{- end }}
            {{- if eq .name "mounts" }}
            {{- include "holdfast.tlsMount" .root | nindent 12 }}
            {{- end }}
            {{- include "holdfast.storeMount" $access | nindent 12 }}
            {{- include "holdfast.keyMount" $key | nindent 12 }}
      volumes:
        - name: kubelet
          hostPath: {path: {{ $values.driver.kubeletDir }}, type: Directory}
        {{- if and $values.driver.cacheDir (eq .name "mounts") }}
        - name: cache
          hostPath: {path: {{ $values.driver.cacheDir }}, type: DirectoryOrCreate}
        {{- end }}
        {{- if eq .name "mounts" }}
        {{- include "holdfast.tlsVolume" .root | nindent 8 }}
        {{- end }}
        {{- include "holdfast.keyVolume" $key | nindent 8 }}
        {{- include "holdfast.storeVolume" $access | nindent 8 }}
{{- end -}}
