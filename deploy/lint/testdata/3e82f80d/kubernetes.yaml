# ringkv for kubectl, with a Consul agent on each machine: see deploy/docs/installation.md#kubernetes.
# `make images REGISTRY=...` writes this file to bin/ with the names of your images. Edit and apply a copy of that.
# UPGRADING: carry over your edits, above all `replicas`, RINGKV_SERVICE and RINGKV_TRUST. If your manifest has no
# RINGKV_SERVICE, set both of its values to ringkv-node. See deploy/docs/versions.md#rolling-upgrade.
# Without ACLs, the networks in RINGKV_TRUST may read and write all keys: name those of your pods.
# With TLS, set CONSUL_HTTP_ADDR to https://$(HOST):8501 and CONSUL_CACERT to /consul/ca.pem, for nodes and gateways.
# Backups: name a place in the CronJob's `args`, and set `suspend` to false. With ACLs, the Secret ringkv-backup needs
# CONSUL_HTTP_TOKEN. Before Kubernetes 1.30, delete the gateways' preStop hook.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-gateway}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: ringkv-gateway}}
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
metadata: {name: ringkv}
spec:
  selector: {app: ringkv-gateway}
  ports: [{name: http, port: 8001}]
---
apiVersion: v1
kind: Service
metadata: {name: ringkv-node}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # during a rebalance, nodes serve without being ready
  selector: {app: ringkv-node}
  ports: [{name: http, port: 5000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-gateway}
spec:
  replicas: 2
  selector: {matchLabels: {app: ringkv-gateway}}
  template:
    metadata:
      labels: {app: ringkv-gateway}
      annotations: {}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 25
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: ringkv-gateway}}
      containers:
        - name: gateway
          image: registry.example/ringkv/gateway:VERSION
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RINGKV_SERVICE
              value: "ringkv-$(NAMESPACE)-node"
            - name: RINGKV_TRUST
              value: "auto,10.0.0.0/8"
            - name: HOST
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: CONSUL_HTTP_ADDR
              value: $(HOST):8500
            - name: CONSUL_CACERT
              value: ""
            - name: CONSUL_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: "ringkv-consul", key: gateway-token, optional: true}}
            - name: RINGKV_HOST_NAMES
              value: "ringkv.$(NAMESPACE).svc,ringkv.$(NAMESPACE).svc.cluster.local"
          ports: [{name: http, containerPort: 8001}]
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 5}}} # load balancers need time to notice that a pod ends
          resources: {"requests":{"cpu":"500m","memory":"512Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: consul, mountPath: /consul}]
      volumes:
        - name: consul
          secret:
            secretName: "ringkv-consul"
            optional: true
            items:
              - {key: ca.pem, path: ca.pem}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ringkv-node}
spec:
  serviceName: ringkv-node
  replicas: 3
  podManagementPolicy: Parallel # a node is ready only if a majority of the nodes answers
  minReadySeconds: 10
  selector: {matchLabels: {app: ringkv-node}}
  template:
    metadata:
      labels: {app: ringkv-node}
      annotations: {}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 1820 # RINGKV_STOP_WAIT, and time to finish requests
      affinity:
        podAntiAffinity: # a machine that fails takes one replica of a key along, never two
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {app: ringkv-node}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would rule out machines without a zone
          labelSelector: {matchLabels: {app: ringkv-node}}
      containers:
        - name: node
          image: registry.example/ringkv/node:VERSION
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RINGKV_SERVICE
              value: "ringkv-$(NAMESPACE)-node"
            - name: RINGKV_TRUST
              value: "auto,10.0.0.0/8"
            - name: HOST
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: CONSUL_HTTP_ADDR
              value: $(HOST):8500
            - name: CONSUL_CACERT
              value: ""
            - name: CONSUL_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: "ringkv-consul", key: node-token, optional: true}}
            - name: RINGKV_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: RINGKV_BOOTSTRAP_EXPECT
              value: "3"
            - name: RINGKV_STOP_WAIT
              value: 1800s
          ports: [{name: http, containerPort: 5000}]
          readinessProbe: {httpGet: {path: /in-sync, port: http}, periodSeconds: 5}
          resources: {"requests":{"cpu":"500m","memory":"512Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /data}, {name: consul, mountPath: /consul}]
      volumes:
        - name: consul
          secret:
            secretName: "ringkv-consul"
            optional: true
            items:
              - {key: ca.pem, path: ca.pem}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: ringkv-backup}
spec:
  suspend: true
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 43200 # no backup starts while one hangs
      template:
        metadata:
          labels: {app: ringkv-backup}
          annotations: {}
        spec:
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          restartPolicy: Never
          containers:
            - name: cli
              image: registry.example/ringkv/cli:VERSION
              args: ["backup","-keep-days","30","s3://BUCKET/FOLDER"]
              env:
                - {name: RINGKV_GATEWAY, value: "ringkv:8001"}
                - {name: RINGKV_TEMPORARY_DIRS, value: /tmp} # /tmp ends with the pod, so it is no place for backups
              envFrom: [{secretRef: {name: "ringkv-backup", optional: true}}]
              resources: {"requests":{"cpu":"500m","memory":"128Mi"}}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: tmp, mountPath: /tmp} # the backup is first written here
          volumes:
            - {name: tmp, emptyDir: {}}
# Rendered from deploy/chart by `make chart`. Hash: 60a505e12a25be40
