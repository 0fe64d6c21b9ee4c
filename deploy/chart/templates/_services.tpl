{{/* The labels and annotations of a Service. The arguments are `name` and `Values`, as for ringkv.pod. */}}
{{- define "ringkv.serviceMetadata" -}}
{{- $service := (get .Values .name).service | default dict -}}
{{- $labels := dict "app.kubernetes.io/name" "ringkv" "app.kubernetes.io/component" .name -}}
{{- include "ringkv.set" (list $labels $service.labels) -}}
labels: {{- toYaml $labels | nindent 2 }}
{{- with $service.annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
