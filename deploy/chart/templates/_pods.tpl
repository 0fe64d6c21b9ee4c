{{/* The fields that all pods share. The argument is the values of node, gateway or backup. */}}
{{- define "ringkv.pod" -}}
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
{{- with .pod }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. The argument is the values of node, gateway or backup. */}}
{{- define "ringkv.container" -}}
resources: {{ toJson .resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
