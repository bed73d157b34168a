{{- if .Values.storageClass.create }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .Values.storageClass.name }}
  {{- if .Values.storageClass.default }}
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
  {{- end }}
provisioner: csi.holdfast.io
reclaimPolicy: {{ .Values.storageClass.reclaimPolicy }}
allowVolumeExpansion: true
volumeBindingMode: Immediate
{{- with .Values.storageClass.parameters }}
parameters:
  {{- range $name, $value := . }}
  {{- if not (kindIs "string" $value) }}
  {{- if eq $name "mode" }}
  {{- fail (printf "storageClass.parameters.mode must have quotes, as in mode: \"0770\". Without them, YAML reads 0770 as the number 504. Here it is %v." $value) }}
  {{- end }}
  {{- $value = toString (int64 $value) }}
  {{- end }}
  {{ $name }}: {{ $value | quote }}
  {{- end }}
{{- end }}
{{- $options := .Values.storageClass.mountOptions | default list }}
{{- with .Values.driver.cacheDir }}
{{- if contains "cache-size=" (join "," $options) }}
{{- fail "With driver.cacheDir, driver.cacheSize is the size: remove cache-size from storageClass.mountOptions." }}
{{- end }}
{{- $size := required "driver.cacheDir needs driver.cacheSize" $.Values.driver.cacheSize }}
{{- $options = concat $options (list (printf "cache-dir=%s" .) (printf "cache-size=%s" $size)) }}
{{- end }}
{{- with (.Values.cacheGroup | default dict).name }}
{{- $options = append $options (printf "cache-group=%s" .) }}
{{- end }}
{{- with $options }}
mountOptions: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
