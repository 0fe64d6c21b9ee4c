{{- /* The schema allows empty values here, so that `helm lint` passes without values. */ -}}
{{- range $name := list "registry" "tag" }}
{{- $message := printf "'image.%s' is empty: set it to what `make images REGISTRY=...` prints" $name }}
{{- $_ := required $message (get $.Values.image $name) }}
{{- end }}

{{- /* No client could use such a cluster. An upgrade stops here, before it changes anything. */ -}}
{{- if not (or .Values.trust .Values.consul.acls) }}
{{- $message := "'trust' is empty: set consul.acls=true if Consul has ACLs, or else name the pods that may read and write all keys" }}
{{- $_ := required (printf "%s, as in --set 'trust=auto\\,10.42.0.0/16'" $message) "" }}
{{- end }}

{{- /* These combinations would be ignored without a word. The schema could refuse them, but not say why. */ -}}
{{- if eq (toString .Values.enabled) "false" }}
{{- fail "'enabled' is false, but only a parent chart can leave out ringkv: give the dependency `condition: ringkv.enabled`" }}
{{- end }}
{{- if and .Values.node.strictZones (hasKey (.Values.node.pod | default dict) "topologySpreadConstraints") }}
{{- fail "'node.strictZones' has no effect, since node.pod.topologySpreadConstraints replaces the chart's: set only one" }}
{{- end }}
