{{- $own := .Values.cacheGroup | default dict }}
{{- if $own.name }}
{{- $dir := required "cacheGroup.name needs driver.cacheDir" .Values.driver.cacheDir }}
{{- $access := .Values.storeAccess | default dict }}
# Serves the cache of each machine to the others.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: holdfast-cache}
spec:
  selector: {matchLabels: {app: holdfast-cache}}
  template:
    metadata:
      labels: {app: holdfast-cache{{ include "holdfast.storeLabels" $access }}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # As the mounts that read from it.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- $on := dict "nodeSelector" ($own.nodeSelector | default .Values.driver.nodeSelector) "tolerations" .Values.driver.tolerations }}
      {{- include "holdfast.pod" (dict "root" . "on" $on "access" $access) | nindent 6 }}
      containers:
        - name: cache
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [holdfast, cache, serve]
          args:
            - --cache-group={{ $own.name }}
            - --cache-dir={{ $dir }}
            - --cache-size={{ .Values.driver.cacheSize }}
            - --listen=[$(NODE_IP)]:{{ $own.port | default 9480 }}
            {{- if not .Values.tlsSecret }}
            - --insecure
            {{- end }}
            {{- range $own.flags }}
            - {{ quote . }}
            {{- end }}
          env:
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            {{- include "holdfast.env" . | replace "/client." "/cache." | nindent 12 }}
            {{- include "holdfast.keyEnv" .Values.encryptSecret | nindent 12 }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          {{- include "holdfast.hasVolumeProbe" .Values.volume | nindent 10 }}
          readinessProbe: {tcpSocket: {port: {{ $own.port | default 9480 }}}}
          resources: {{- toYaml ($own.resources | default dict) | nindent 12 }}
          # Root, because it shares the files of the cache with the mounts.
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: cache, mountPath: {{ $dir }}}
            {{- include "holdfast.tlsMount" . | nindent 12 }}
            {{- include "holdfast.storeMount" $access | nindent 12 }}
            {{- include "holdfast.keyMount" .Values.encryptSecret | nindent 12 }}
      volumes:
        - name: cache
          hostPath: {path: {{ $dir }}, type: DirectoryOrCreate}
        {{- if .Values.tlsSecret }}
        - {name: tls, secret: {secretName: {{ $own.tlsSecret | default "holdfast-cache" }}, defaultMode: 0400}}
        {{- end }}
        {{- include "holdfast.keyVolume" .Values.encryptSecret | nindent 8 }}
        {{- include "holdfast.storeVolume" $access | nindent 8 }}
{{- end }}
