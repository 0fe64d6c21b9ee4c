{{/*
The variables by which a node or gateway finds Consul and its cluster. `token` is the key of its token in the Secret.
Kubernetes expands $(NAMESPACE), so one rendering fits every namespace.
*/}}
{{- define "ringkv.clusterEnv" -}}
{{- $consul := .Values.consul -}}
{{- $host := $consul.host -}}
- name: NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
- name: RINGKV_SERVICE
  value: {{ quote .Values.service }}
- name: RINGKV_TRUST
  value: {{ .Values.trust | default "auto" | quote }}
{{- if $consul.hostAgents }}
{{- $host = "$(HOST)" }}
- name: HOST
  valueFrom: {fieldRef: {fieldPath: status.hostIP}}
{{- end }}
- name: CONSUL_HTTP_ADDR
  value: {{ if $consul.tls }}https://{{ end }}{{ $host }}:{{ $consul.port | default (empty $consul.tls | ternary 8500 8501) }}
- name: CONSUL_CACERT
  value: {{ if $consul.tls }}/consul/ca.pem{{ else }}""{{ end }}
{{- if and $consul.tls (not $consul.hostAgents) }}
- name: CONSUL_TLS_SERVER_NAME
  value: {{ quote $consul.tlsServerName }}
{{- end }}
{{- if $consul.acls }}
- name: CONSUL_HTTP_TOKEN_FILE
  value: /consul/token
{{- else }}
- name: CONSUL_HTTP_TOKEN
  valueFrom: {secretKeyRef: {name: {{ quote $consul.secret }}, key: {{ .token }}, optional: true}}
{{- end }}
{{- end }}

{{/*
The volume for /consul, with the same arguments. A pod gets only its own token.
A required Secret must have all listed keys, so ACLs without TLS leave out ca.pem.
*/}}
{{- define "ringkv.consulVolume" -}}
{{- $consul := .Values.consul -}}
- name: consul
  secret:
    secretName: {{ quote $consul.secret }}
    optional: {{ not (or $consul.tls $consul.acls) }}
    items:
      {{- if or $consul.tls (not $consul.acls) }}
      - {key: ca.pem, path: ca.pem}
      {{- end }}
      {{- if $consul.acls }}
      - {key: {{ .token }}, path: token}
      {{- end }}
{{- end }}

{{/* The variables by which the ringkv command finds this cluster's gateways. The pod mounts their CA at /tls. */}}
{{- define "ringkv.gatewayEnv" -}}
{{- $tls := .Values.gateway.tls | default dict -}}
- {name: RINGKV_GATEWAY, value: "{{ if $tls.secretName }}https://{{ end }}ringkv:8001"}
{{- if and $tls.secretName (not $tls.publicCA) }}
- {name: CONSUL_CACERT, value: /tls/ca.crt}
{{- end }}
{{- if and $tls.secretName $tls.serverName }}
- {name: CONSUL_TLS_SERVER_NAME, value: {{ quote $tls.serverName }}}
{{- end }}
{{- end }}
