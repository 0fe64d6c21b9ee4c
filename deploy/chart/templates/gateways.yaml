{{- $gateway := .Values.gateway -}}
{{- $cluster := dict "Values" .Values "token" "gateway-token" -}}
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-gateway}
spec:
  replicas: {{ $gateway.replicas }}
  selector: {matchLabels: {app: ringkv-gateway}}
  template:
    metadata:
      labels: {app: ringkv-gateway}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "ringkv.pod" $gateway | nindent 6 }}
      terminationGracePeriodSeconds: 25
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: ringkv-gateway}}
      containers:
        - name: gateway
          image: {{ .Values.image.registry }}/ringkv/gateway:{{ .Values.image.tag }}
          {{- with $gateway.args }}
          args: {{ toJson . }}
          {{- end }}
          env:
            {{- include "ringkv.clusterEnv" $cluster | nindent 12 }}
            - name: RINGKV_HOST_NAMES
              value: {{ quote $gateway.hostNames }}
          ports: [{name: http, containerPort: 8001}]
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 5}}} # load balancers need time to notice that a pod ends
          {{- include "ringkv.container" $gateway | nindent 10 }}
          volumeMounts: [{name: consul, mountPath: /consul}]
      volumes:
        {{- include "ringkv.consulVolume" $cluster | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-gateway}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: ringkv-gateway}}
---
apiVersion: v1
kind: Service
metadata: {name: ringkv}
spec:
  selector: {app: ringkv-gateway}
  ports: [{name: http, port: 8001}]
