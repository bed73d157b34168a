{{- $own := .Values.proxy | default dict }}
{{- if $own.enabled }}
{{- if not .Values.tlsSecret }}
{{- fail "a proxy needs a cluster with TLS: set tlsSecret, or proxy.enabled=false" }}
{{- end }}
{{- $volume := $own.volume | default .Values.volume }}
{{- $access := include "holdfast.storeAccess" (dict "own" $own.storeAccess "shared" .Values.storeAccess) | fromJson }}
# Serves the holders of tokens. It faces strangers, so it has no privilege, and no key but that of its own certificate.
apiVersion: apps/v1
kind: Deployment
metadata: {name: holdfast-proxy}
spec:
  replicas: {{ dig "replicas" 2 $own }}
  selector: {matchLabels: {app: holdfast-proxy}}
  template:
    metadata:
      labels: {app: holdfast-proxy{{ include "holdfast.storeLabels" $access }}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534, seccompProfile: {type: RuntimeDefault}}
      {{- include "holdfast.pod" (dict "root" . "on" $own "access" $access) | nindent 6 }}
      containers:
        - name: proxy
          image: {{ .Values.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [holdfast, proxy, {{ quote $volume }}]
          args: {{ $own.flags | default list | toJson }}
          env:
            {{- include "holdfast.env" . | replace "/client." "/proxy." | nindent 12 }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          ports: [{name: tokens, containerPort: 9490}]
          {{- include "holdfast.hasVolumeProbe" $volume | nindent 10 }}
          readinessProbe: {tcpSocket: {port: tokens}}
          resources: {{- toYaml ($own.resources | default dict) | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            {{- include "holdfast.tlsMount" . | nindent 12 }}
            {{- include "holdfast.storeMount" $access | nindent 12 }}
      volumes:
        - {name: tls, secret: {secretName: {{ required "proxy.enabled needs proxy.tlsSecret" $own.tlsSecret }}, defaultMode: 0440}}
        {{- include "holdfast.storeVolume" $access | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata: {name: holdfast-proxy}
spec:
  type: {{ $own.serviceType | default "ClusterIP" }}
  selector: {app: holdfast-proxy}
  ports: [{name: tokens, port: 9490}]
{{- end }}
