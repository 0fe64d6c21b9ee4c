{{/*
The pod template of a workload: its own part, what all pods share, and the user's values. The arguments are:
  Values    the chart's values
  name      the key of the workload's values, such as node. Its pods have the label app: ringkv-NAME.
  own       a pod template in YAML, with one container. That container's name is also the name of its image.

After `helm upgrade --reuse-values`, the values that the installed release lacked are absent. So in all templates, an
absent value must act like its default.
*/}}
{{- define "ringkv.pod" -}}
{{- $values := .Values -}}
{{- $workload := get $values .name -}}
{{- $own := fromYaml .own -}}
{{- $spec := required (printf "the pod of %s is invalid: %v" .name $own.Error) $own.spec -}}
{{- $pod := deepCopy ($workload.pod | default dict) -}}

{{- /* The pods reach each other by IP address and by their own mutual TLS, so they stay out of service meshes. */ -}}
{{- $annotations := dict "linkerd.io/inject" "disabled" -}}
{{- include "ringkv.set" (list $annotations ($own.metadata).annotations $values.podAnnotations $workload.podAnnotations) -}}
{{- $labels := dict "app" (print "ringkv-" .name) "istio.io/dataplane-mode" "none" -}}
{{- if not (hasKey $annotations "sidecar.istio.io/inject") -}}{{/* Istio would prefer the label to the annotation. */}}
  {{- $_ := set $labels "sidecar.istio.io/inject" "false" -}}
{{- end -}}
{{- include "ringkv.set" (list $labels $values.podLabels $workload.podLabels) -}}

{{- $container := first $spec.containers -}}
{{- $image := printf "%s/ringkv/%s:%s" $values.image.registry $container.name $values.image.tag -}}
{{- with get ($values.image.digests | default dict) $container.name -}}
  {{- $image = printf "%s@%s" $image . -}}
{{- end -}}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "ringkv.set" (list $security $values.securityContext) -}}
{{- include "ringkv.set" (list $container (dict "image" $image "resources" $workload.resources "securityContext" $security)) -}}
{{- with $values.image.pullPolicy -}}
  {{- $_ := set $container "imagePullPolicy" . -}}
{{- end -}}
{{- include "ringkv.add" (list $container "env" "name" $workload.env) -}}
{{- include "ringkv.add" (list $container "volumeMounts" "mountPath" $workload.volumeMounts) -}}
{{- include "ringkv.add" (list $spec "volumes" "name" $workload.volumes) -}}
{{- $_ := set $spec "containers" (concat $spec.containers ($workload.extraContainers | default list)) -}}

{{- $podSecurity := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- $openShift := ($values.global).openshift -}}
{{- if kindIs "map" $openShift -}}
  {{- $openShift = $openShift.enabled -}}
{{- end -}}
{{- if not $openShift -}}
  {{- include "ringkv.set" (list $podSecurity (dict "runAsUser" 65532 "fsGroup" 65532)) -}}
{{- end -}}
{{- include "ringkv.set" (list $podSecurity $values.podSecurityContext) -}}
{{- include "ringkv.set" (list $spec (dict "automountServiceAccountToken" false "securityContext" $podSecurity)) -}}
{{- if ($workload.serviceAccount).create -}}
  {{- $_ := set $spec "serviceAccountName" $labels.app -}}
{{- end -}}

{{- /* Some charts list the global pull secrets as names, and others as objects. */ -}}
{{- range ($values.global).imagePullSecrets -}}
  {{- $secret := kindIs "string" . | ternary (dict "name" .) . -}}
  {{- include "ringkv.add" (list $pod "imagePullSecrets" "name" (list $secret)) -}}
{{- end -}}

{{- /* The user's affinity joins the chart's, so that it never puts two replicas on one machine by accident. */ -}}
{{- range $kind, $terms := ($spec.affinity).podAntiAffinity -}}
  {{- $affinity := $pod.affinity | default dict -}}
  {{- $antiAffinity := $affinity.podAntiAffinity | default dict -}}
  {{- $_ := set $antiAffinity $kind (concat $terms (get $antiAffinity $kind | default list)) -}}
  {{- $_ := set $pod "affinity" (set $affinity "podAntiAffinity" $antiAffinity) -}}
{{- end -}}
{{- include "ringkv.set" (list $spec $pod) -}}

{{- toYaml (dict "metadata" (dict "labels" $labels "annotations" $annotations) "spec" $spec) -}}
{{- end }}

{{/*
Copies the members of further maps into the first map of a list. The last map wins, and null removes a member.
Sprig's merge functions would mix nested maps, and keep null.
*/}}
{{- define "ringkv.set" -}}
{{- $target := first . -}}
{{- range rest . -}}
  {{- range $key, $value := . -}}
    {{- $_ := set $target $key $value -}}
    {{- if kindIs "invalid" $value -}}
      {{- $_ := unset $target $key -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
Appends items to a list in a map, and drops earlier items with the same key, since server-side apply refuses duplicates.
The argument is (list MAP FIELD KEY ITEMS).
*/}}
{{- define "ringkv.add" -}}
{{- $target := index . 0 -}}
{{- $field := index . 1 -}}
{{- $key := index . 2 -}}
{{- range $item := index . 3 -}}
  {{- $kept := list -}}
  {{- range get $target $field | default list -}}
    {{- if ne (get . $key) (get $item $key) -}}
      {{- $kept = append $kept . -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $target $field (append $kept $item) -}}
{{- end -}}
{{- end }}
