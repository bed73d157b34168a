{{- range $name, $port := dict "gateway" 9000 "webdav" 9007 }}
{{- $own := get $.Values $name | default dict }}
{{- if $own.enabled }}
{{- $hasMainVolume := eq (toString ($own.volume | default $.Values.volume)) (toString $.Values.volume) }}
{{- $key := $own.encryptSecret | default (and $hasMainVolume $.Values.encryptSecret) }}
{{- $access := include "holdfast.storeAccess" (dict "own" $own.storeAccess "shared" $.Values.storeAccess) | fromJson }}
{{- $flags := toString $own.flags }}
{{- $hasCertificate := or $own.httpsSecret (contains "--cert-file" $flags) }}
{{- $isPlain := and (not $hasCertificate) (or $own.insecure (contains "--insecure" $flags)) }}
{{- $https := $own.httpsSecret }}
{{- if not (or $hasCertificate $isPlain) }}
{{- $running := lookup "apps/v1" "Deployment" $.Release.Namespace (print "holdfast-" $name) }}
{{- if and $running (not (contains "--cert-file" (toString $running.spec))) (not (kindIs "bool" $own.insecure)) }}
{{- fail (printf "holdfast-%s serves plain HTTP, and HTTPS would lock its clients out: set %s.insecure to true to keep that, or to false for HTTPS" $name $name) }}
{{- end }}
{{- $https = printf "holdfast-%s-https" $name }}
---
{{ include "holdfast.httpsSecret" (dict "root" $ "service" (print "holdfast-" $name)) }}
{{- end }}
---
# Serves a volume without a mount, so it needs no privileges.
apiVersion: apps/v1
kind: Deployment
metadata: {name: holdfast-{{ $name }}}
spec:
  {{- if eq $name "webdav" }}
  # The locks of WebDAV are in the memory of one process.
  replicas: 1
  strategy: {type: Recreate}
  {{- else }}
  replicas: {{ $own.replicas }}
  {{- end }}
  selector: {matchLabels: {app: holdfast-{{ $name }}}}
  template:
    metadata:
      labels: {app: holdfast-{{ $name }}{{ include "holdfast.storeLabels" $access }}}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9568"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      {{- include "holdfast.pod" (dict "root" $ "on" $own "access" $access) | nindent 6 }}
      containers:
        - name: {{ $name }}
          image: {{ $.Values.image }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          command: [holdfast, {{ $name }}, {{ $own.volume | default $.Values.volume | quote }}, "[::]:{{ $port }}"]
          args:
            - --accounts=/etc/gateway/accounts/accounts.toml
            - "--metrics=[::]:9568"
            {{- if $https }}
            - --cert-file=/etc/gateway/https/tls.crt
            - --key-file=/etc/gateway/https/tls.key
            {{- else if and $isPlain (not (contains "--insecure" $flags)) }}
            - --insecure
            {{- end }}
            {{- if $own.cacheSize }}
            - --cache-dir=/var/cache/holdfast
            - --cache-size={{ $own.cacheSize }}
            {{- end }}
            {{- range $own.flags }}
            - {{ quote . }}
            {{- end }}
          env: {{- include "holdfast.env" $ | nindent 12 }}
            {{- include "holdfast.keyEnv" $key | nindent 12 }}
            {{- include "holdfast.storeEnv" $access | nindent 12 }}
          ports: [{name: clients, containerPort: {{ $port }}}, {name: metrics, containerPort: 9568}]
          {{- $scheme := empty $isPlain | ternary "HTTPS" "HTTP" }}
          readinessProbe:
            httpGet: {path: /.s3/health/ready, port: clients, scheme: {{ $scheme }}}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /.s3/health/live, port: clients, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            # A restart ends all requests, so a busy gateway gets two minutes.
            failureThreshold: 12
          resources: {{- toYaml $own.resources | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: accounts, mountPath: /etc/gateway/accounts, readOnly: true}
            {{- if $https }}
            - {name: https, mountPath: /etc/gateway/https, readOnly: true}
            {{- end }}
            {{- if $own.cacheSize }}
            - {name: cache, mountPath: /var/cache/holdfast}
            {{- end }}
            {{- include "holdfast.tlsMount" $ | nindent 12 }}
            {{- include "holdfast.storeMount" $access | nindent 12 }}
            {{- include "holdfast.keyMount" $key | nindent 12 }}
      volumes:
        - {name: accounts, secret: {secretName: {{ $own.accountsSecret }}, defaultMode: 0440}}
        {{- if $https }}
        - {name: https, secret: {secretName: {{ $https }}, defaultMode: 0440}}
        {{- end }}
        {{- if $own.cacheSize }}
        - {name: cache, emptyDir: {}}
        {{- end }}
        {{- if $.Values.tlsSecret }}
        - {name: tls, secret: {secretName: {{ $own.tlsSecret | default $.Values.tlsSecret }}, defaultMode: 0440}}
        {{- end }}
        {{- include "holdfast.keyVolume" $key | nindent 8 }}
        {{- include "holdfast.storeVolume" $access | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata: {name: holdfast-{{ $name }}}
spec:
  type: {{ $own.serviceType }}
  selector: {app: holdfast-{{ $name }}}
  ports: [{name: clients, port: {{ $port }}}]
{{- end }}
{{- end }}
