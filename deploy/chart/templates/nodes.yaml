{{- $node := .Values.node -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ringkv-node}
spec:
  serviceName: ringkv-node
  replicas: {{ $node.replicas }}
  podManagementPolicy: Parallel # a node is ready only if a majority of the nodes answers
  minReadySeconds: 10
  selector: {matchLabels: {app: ringkv-node}}
  template:
    {{- include "ringkv.pod" (dict "Values" .Values "name" "node" "own" (include "ringkv.nodePod" .)) | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $node.storage }}}}
        {{- with $node.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- if dig "podDisruptionBudget" "enabled" true $node }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-node}
spec:
  maxUnavailable: 1 # two of a key's three replicas have to answer
  selector: {matchLabels: {app: ringkv-node}}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: ringkv-node
  {{- include "ringkv.serviceMetadata" (dict "Values" .Values "name" "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # during a rebalance, nodes serve without being ready
  selector: {app: ringkv-node}
  # The port carries TLS beside plain HTTP. Monitors select it by its name, and meshes prefer appProtocol to that name.
  ports: [{name: http, port: 5000, appProtocol: tcp}]

{{- define "ringkv.nodePod" -}}
{{- $node := .Values.node -}}
{{- $cluster := dict "Values" .Values "token" "node-token" -}}
spec:
  terminationGracePeriodSeconds: {{ add $node.stopWaitSeconds 20 }} # RINGKV_STOP_WAIT, and time to finish requests
  {{- if $node.onePerMachine }}
  affinity:
    podAntiAffinity: # a machine that fails takes one replica of a key along, never two
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {app: ringkv-node}}
  {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      labelSelector: {matchLabels: {app: ringkv-node}}
      {{- if $node.strictZones }}
      whenUnsatisfiable: DoNotSchedule
      minDomains: 3 # a zone that has no machine yet counts, too
      {{- else }}
      whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would rule out machines without a zone
      {{- end }}
  containers:
    - name: node
      {{- with $node.args }}
      args: {{ toJson . }}
      {{- end }}
      env:
        {{- include "ringkv.clusterEnv" $cluster | nindent 8 }}
        - name: RINGKV_ID
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if $node.zoneFromLabel }}
        - name: RINGKV_ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- end }}
        - name: RINGKV_BOOTSTRAP_EXPECT
          value: "3"
        - name: RINGKV_STOP_WAIT
          value: {{ int $node.stopWaitSeconds }}s
        - name: RINGKV_HISTORY_DISK_PERCENT # the node has its claim to itself
          value: "50"
      ports: [{name: http, containerPort: 5000}]
      readinessProbe: {httpGet: {path: /in-sync, port: http}, periodSeconds: 5}
      volumeMounts: [{name: data, mountPath: /data}, {name: consul, mountPath: /consul}]
  volumes:
    {{- include "ringkv.consulVolume" $cluster | nindent 4 }}
{{- end }}
