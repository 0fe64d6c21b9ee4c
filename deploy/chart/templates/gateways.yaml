{{- $gateway := .Values.gateway -}}
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-gateway}
spec:
  replicas: {{ $gateway.replicas }}
  selector: {matchLabels: {app: ringkv-gateway}}
  template:
    {{- include "ringkv.pod" (dict "Values" .Values "name" "gateway" "own" (include "ringkv.gatewayPod" .)) | nindent 4 }}
{{- if dig "podDisruptionBudget" "enabled" true $gateway }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-gateway}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: ringkv-gateway}}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: ringkv
  {{- include "ringkv.serviceMetadata" (dict "Values" .Values "name" "gateway") | nindent 2 }}
spec:
  selector: {app: ringkv-gateway}
  ports: [{name: http, port: 8001{{ if ($gateway.tls).secretName }}, appProtocol: https{{ end }}}]

{{- define "ringkv.gatewayPod" -}}
{{- $gateway := .Values.gateway -}}
{{- $cluster := dict "Values" .Values "token" "gateway-token" -}}
{{- $certificate := ($gateway.tls).secretName -}}
metadata:
  annotations: # the autoscaler would otherwise keep each machine that has a pod with an emptyDir
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
spec:
  terminationGracePeriodSeconds: 25
  # A second spread constraint can't do this: the scheduler ignores all of them on machines without a zone.
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector: {matchLabels: {app: ringkv-gateway}}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {matchLabels: {app: ringkv-gateway}}
      matchLabelKeys: [pod-template-hash] # the pods that an update is about to end don't count
  containers:
    - name: gateway
      {{- with $gateway.args }}
      args: {{ toJson . }}
      {{- end }}
      env:
        {{- include "ringkv.clusterEnv" $cluster | nindent 8 }}
        - name: RINGKV_HOST_NAMES
          value: {{ quote $gateway.hostNames }}
        {{- if $certificate }}
        - {name: RINGKV_TLS_CERT_FILE, value: /tls/tls.crt}
        - {name: RINGKV_TLS_KEY_FILE, value: /tls/tls.key}
        {{- end }}
      ports: [{name: http, containerPort: 8001}]
      # With a certificate, the port still answers the probes in plain HTTP.
      livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10}
      readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
      lifecycle: {preStop: {sleep: {seconds: 5}}} # load balancers need time to notice that a pod ends
      volumeMounts:
        - {name: consul, mountPath: /consul}
        - {name: tmp, mountPath: /tmp} # the ringkv command keeps large input from a pipe here
        {{- if $certificate }}
        - {name: tls, mountPath: /tls}
        {{- end }}
  volumes:
    {{- include "ringkv.consulVolume" $cluster | nindent 4 }}
    - {name: tmp, emptyDir: {}}
    {{- with $certificate }}
    - name: tls
      secret: {secretName: {{ quote . }}, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
    {{- end }}
{{- end }}
