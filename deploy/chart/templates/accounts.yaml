{{- range $name := list "node" "gateway" "backup" "mirror" }}
{{- $workload := get $.Values $name | default dict }}
{{- if ($workload.serviceAccount).create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ ($workload.pod).serviceAccountName | default (print "ringkv-" $name) | quote }}
  annotations: {{ $workload.serviceAccount.annotations | default dict | toJson }}
{{- end }}
{{- end }}
