{{- /* The values of 0.8 lack `mirror`, so these defaults repeat those of values.yaml. */ -}}
{{- $mirror := dict "secret" "ringkv-mirror" "resources" (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) -}}
{{- include "ringkv.set" (list $mirror .Values.mirror) -}}

{{- range $name, $operands := $mirror.instances }}
{{- if $operands }}
{{- $args := concat (list "mirror" "-from" $mirror.from) ($mirror.args | default list) $operands }}
{{- if not $mirror.from }}
{{- fail "'mirror.from' is empty: set it to a gateway of the source cluster, such as https://gw.dc1:8001" }}
{{- end }}
{{- range $args }}
{{- if regexMatch "^--?(replace|once)(=|$)" . }}
{{- fail (printf "'mirror.instances.%s' can't have %s, since Kubernetes would repeat it for ever: run that command by hand" $name .) }}
{{- end }}
{{- end }}

{{- $selector := dict "app" "ringkv-mirror" "ringkv-mirror" $name }}
{{- $workload := deepCopy $mirror }}
{{- $_ := set $workload "podLabels" (merge (deepCopy $selector) ($mirror.podLabels | default dict)) }}
{{- $values := set (omit $.Values "mirror") "mirror" $workload }}
{{- $own := include "ringkv.mirrorPod" (dict "Values" $values "args" $args) }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-mirror-{{ $name }}}
spec:
  replicas: 1 # during an update, the second pod stands by
  selector: {matchLabels: {{ toJson $selector }}}
  template:
    {{- include "ringkv.pod" (dict "Values" $values "name" "mirror" "own" $own) | nindent 4 }}
{{- end }}
{{- end }}

{{- define "ringkv.mirrorPod" -}}
{{- $mirror := .Values.mirror -}}
{{- $consul := .Values.consul -}}
{{- $tls := .Values.gateway.tls | default dict -}}
{{- $mountsCA := and $tls.secretName (not $tls.publicCA) -}}
{{- $mountsSource := or $mirror.sourceToken $mirror.sourceCA -}}
spec:
  containers:
    - name: cli
      args: {{ toJson .args }}
      terminationMessagePolicy: FallbackToLogsOnError # kubectl describe then shows why the mirror has stopped
      env:
        {{- include "ringkv.gatewayEnv" . | nindent 8 }}
        {{- if $consul.acls }}
        - {name: CONSUL_HTTP_TOKEN_FILE, value: /consul/token}
        {{- else }}
        - name: CONSUL_HTTP_TOKEN
          valueFrom: {secretKeyRef: {name: {{ quote $consul.secret }}, key: mirror-token, optional: true}}
        {{- end }}
        {{- if $mirror.sourceToken }}
        - {name: RINGKV_FROM_TOKEN_FILE, value: /source/token}
        {{- end }}
        {{- if $mirror.sourceCA }}
        - {name: RINGKV_FROM_CACERT, value: /source/ca.crt}
        {{- end }}
      {{- if or $consul.acls $mountsCA $mountsSource }}
      volumeMounts:
        {{- if $consul.acls }}
        - {name: consul, mountPath: /consul}
        {{- end }}
        {{- if $mountsCA }}
        - {name: tls, mountPath: /tls}
        {{- end }}
        {{- if $mountsSource }}
        - {name: source, mountPath: /source}
        {{- end }}
  volumes:
    {{- if $consul.acls }}
    - name: consul
      secret: {secretName: {{ quote $consul.secret }}, items: [{key: mirror-token, path: token}]}
    {{- end }}
    {{- if $mountsCA }}
    - name: tls # the mirror must not get the gateways' private key
      secret: {secretName: {{ quote $tls.secretName }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
    {{- if $mountsSource }}
    - name: source
      secret:
        secretName: {{ quote $mirror.secret }}
        items:
          {{- if $mirror.sourceToken }}
          - {key: token, path: token}
          {{- end }}
          {{- if $mirror.sourceCA }}
          - {key: ca.crt, path: ca.crt}
          {{- end }}
    {{- end }}
      {{- end }}
{{- end }}
