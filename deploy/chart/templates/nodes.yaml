{{- $node := .Values.node -}}
{{- $cluster := dict "Values" .Values "token" "node-token" -}}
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
    metadata:
      labels: {app: ringkv-node}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "ringkv.pod" $node | nindent 6 }}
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
          whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would rule out machines without a zone
          labelSelector: {matchLabels: {app: ringkv-node}}
      containers:
        - name: node
          image: {{ .Values.image.registry }}/ringkv/node:{{ .Values.image.tag }}
          {{- with $node.args }}
          args: {{ toJson . }}
          {{- end }}
          env:
            {{- include "ringkv.clusterEnv" $cluster | nindent 12 }}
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
          ports: [{name: http, containerPort: 5000}]
          readinessProbe: {httpGet: {path: /in-sync, port: http}, periodSeconds: 5}
          {{- include "ringkv.container" $node | nindent 10 }}
          volumeMounts: [{name: data, mountPath: /data}, {name: consul, mountPath: /consul}]
      volumes:
        {{- include "ringkv.consulVolume" $cluster | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $node.storage }}}}
        {{- with $node.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-node}
spec:
  maxUnavailable: 1 # two of a key's three replicas have to answer
  selector: {matchLabels: {app: ringkv-node}}
---
apiVersion: v1
kind: Service
metadata: {name: ringkv-node}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # during a rebalance, nodes serve without being ready
  selector: {app: ringkv-node}
  ports: [{name: http, port: 5000}]
