apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ringkv-node}
spec:
  serviceName: ringkv-node
  replicas: 3
  # A node is ready only if a majority of the nodes answers. So they have to start together.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector: {matchLabels: {app: ringkv-node}}
  template:
    metadata: {labels: {app: ringkv-node}}
    spec:
      terminationGracePeriodSeconds: 20 # a program takes up to 15 s to end what is under way
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity: # a machine that fails takes one copy of a key along, never two
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {app: ringkv-node}}
      containers:
        - name: node
          image: registry.example/ringkv/node:VERSION
          env:
            - name: RINGKV_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RINGKV_SERVICE
              value: ringkv-$(NAMESPACE)-node
            - name: RINGKV_TRUST
              value: auto,10.0.0.0/8
            - name: RINGKV_BOOTSTRAP_EXPECT
              value: "3"
            - name: HOST
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: CONSUL_HTTP_ADDR
              value: $(HOST):8500
            - name: CONSUL_CACERT
              value: ""
            - name: CONSUL_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: ringkv-consul, key: node-token, optional: true}}
          ports: [{name: http, containerPort: 5000}]
          # Rolling updates and drains wait for this: the node has its data.
          readinessProbe: {httpGet: {path: /in-sync, port: http}, periodSeconds: 5}
          # 512Mi are for 600,000 keys on this node: see deploy/docs/limits.md#sizing.
          resources: {requests: {cpu: 500m, memory: 512Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: data, mountPath: /data}, {name: consul, mountPath: /consul}]
      volumes:
        - name: consul
          secret: {secretName: ringkv-consul, optional: true, items: [{key: ca.pem, path: ca.pem}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
# Two of the three copies of a key have to answer. So one node at a time may be away.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-node}
spec:
  maxUnavailable: 1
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
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-gateway}
spec:
  replicas: 2
  selector: {matchLabels: {app: ringkv-gateway}}
  template:
    metadata: {labels: {app: ringkv-gateway}}
    spec:
      terminationGracePeriodSeconds: 25
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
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
              value: ringkv-$(NAMESPACE)-node
            - name: RINGKV_TRUST
              value: auto,10.0.0.0/8
            - name: RINGKV_HOST_NAMES
              value: ringkv.$(NAMESPACE).svc,ringkv.$(NAMESPACE).svc.cluster.local
            - name: HOST
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: CONSUL_HTTP_ADDR
              value: $(HOST):8500
            - name: CONSUL_CACERT
              value: ""
            - name: CONSUL_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: ringkv-consul, key: gateway-token, optional: true}}
          ports: [{name: http, containerPort: 8001}]
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          # Load balancers need time to notice that a pod ends. Before Kubernetes 1.30, delete this hook.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          resources: {requests: {cpu: 500m, memory: 512Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: [{name: consul, mountPath: /consul}]
      volumes:
        - name: consul
          secret: {secretName: ringkv-consul, optional: true, items: [{key: ca.pem, path: ca.pem}]}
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
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: ringkv-backup}
spec:
  suspend: true # until you have named a place: see the top of this file
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 43200 # no backup starts while one hangs
      template:
        metadata: {labels: {app: ringkv-backup}}
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: cli
              image: registry.example/ringkv/cli:VERSION
              args: [backup, -keep-days, "30", "s3://BUCKET/FOLDER"]
              env:
                - {name: RINGKV_GATEWAY, value: "ringkv:8001"}
                - {name: RINGKV_TEMPORARY_DIRS, value: /tmp} # ends with the pod, so it is no place for backups
              envFrom: [{secretRef: {name: ringkv-backup, optional: true}}]
              resources: {requests: {cpu: 500m, memory: 128Mi}}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts: [{name: tmp, mountPath: /tmp}] # the backup is first written here
          volumes: [{name: tmp, emptyDir: {}}]
