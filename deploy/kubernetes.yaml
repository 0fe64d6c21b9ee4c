# ringkv for kubectl, with a Consul agent on each machine: see deploy/docs/kubernetes.md.
# `make images REGISTRY=...` writes this file to bin/ with the names of your images. Edit and apply a copy of that.
# UPGRADING: carry over your edits, above all `replicas`, RINGKV_SERVICE and RINGKV_TRUST. If your manifest has no
# RINGKV_SERVICE, set both of its values to ringkv-node. See deploy/docs/versions.md#rolling-upgrade.
# Without ACLs, add your clients' network to both values of RINGKV_TRUST, as in auto,10.42.0.0/16.
# With TLS, set CONSUL_HTTP_ADDR to https://$(HOST):8501 and CONSUL_CACERT to /consul/ca.pem, for nodes and gateways.
# Backups: name a place in both CronJobs' `args`, and set `suspend` to false. With ACLs, the Secret ringkv-backup
# needs CONSUL_HTTP_TOKEN. Before Kubernetes 1.30, delete the gateways' preStop hook.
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
metadata:
  name: ringkv
  labels:
    app.kubernetes.io/component: gateway
    app.kubernetes.io/name: ringkv
spec:
  selector: {app: ringkv-gateway}
  ports: [{name: http, port: 8001}]
---
apiVersion: v1
kind: Service
metadata:
  name: ringkv-node
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/name: ringkv
spec:
  clusterIP: None
  publishNotReadyAddresses: true # during a rebalance, nodes serve without being ready
  selector: {app: ringkv-node}
  # The port carries TLS beside plain HTTP. Monitors select it by its name, and meshes prefer appProtocol to that name.
  ports: [{name: http, port: 5000, appProtocol: tcp}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-gateway}
spec:
  replicas: 2
  selector: {matchLabels: {app: ringkv-gateway}}
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
        linkerd.io/inject: disabled
      labels:
        app: ringkv-gateway
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: ringkv-gateway
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - env:
        - name: NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: RINGKV_SERVICE
          value: ringkv-$(NAMESPACE)-node
        - name: RINGKV_TRUST
          value: auto
        - name: HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        - name: CONSUL_HTTP_ADDR
          value: $(HOST):8500
        - name: CONSUL_CACERT
          value: ""
        - name: CONSUL_HTTP_TOKEN
          valueFrom:
            secretKeyRef:
              key: gateway-token
              name: ringkv-consul
              optional: true
        - name: RINGKV_HOST_NAMES
          value: ringkv.$(NAMESPACE).svc,ringkv.$(NAMESPACE).svc.cluster.local
        image: registry.example/ringkv/gateway:VERSION
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          httpGet:
            path: /livez
            port: http
          periodSeconds: 10
        name: gateway
        ports:
        - containerPort: 8001
          name: http
        readinessProbe:
          httpGet:
            path: /readyz
            port: http
          periodSeconds: 5
        resources:
          requests:
            cpu: 500m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /consul
          name: consul
        - mountPath: /tmp
          name: tmp
      securityContext:
        fsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 25
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: ringkv-gateway
        matchLabelKeys:
        - pod-template-hash
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: consul
        secret:
          items:
          - key: ca.pem
            path: ca.pem
          optional: true
          secretName: ringkv-consul
      - emptyDir: {}
        name: tmp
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
      annotations:
        linkerd.io/inject: disabled
      labels:
        app: ringkv-node
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: ringkv-node
            topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: false
      containers:
      - env:
        - name: NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: RINGKV_SERVICE
          value: ringkv-$(NAMESPACE)-node
        - name: RINGKV_TRUST
          value: auto
        - name: HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        - name: CONSUL_HTTP_ADDR
          value: $(HOST):8500
        - name: CONSUL_CACERT
          value: ""
        - name: CONSUL_HTTP_TOKEN
          valueFrom:
            secretKeyRef:
              key: node-token
              name: ringkv-consul
              optional: true
        - name: RINGKV_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: RINGKV_BOOTSTRAP_EXPECT
          value: "3"
        - name: RINGKV_STOP_WAIT
          value: 1800s
        - name: RINGKV_HISTORY_DISK_PERCENT
          value: "50"
        image: registry.example/ringkv/node:VERSION
        name: node
        ports:
        - containerPort: 5000
          name: http
        readinessProbe:
          httpGet:
            path: /in-sync
            port: http
          periodSeconds: 5
        resources:
          requests:
            cpu: 500m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /consul
          name: consul
      securityContext:
        fsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 1820
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: ringkv-node
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: consul
        secret:
          items:
          - key: ca.pem
            path: ca.pem
          optional: true
          secretName: ringkv-consul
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
          annotations:
            linkerd.io/inject: disabled
          labels:
            app: ringkv-backup
            istio.io/dataplane-mode: none
            sidecar.istio.io/inject: "false"
        spec:
          automountServiceAccountToken: false
          containers:
          - args:
            - backup
            - -keep-days
            - "30"
            - s3://BUCKET/FOLDER
            env:
            - name: RINGKV_GATEWAY
              value: ringkv:8001
            - name: RINGKV_TEMPORARY_DIRS
              value: /tmp
            envFrom:
            - secretRef:
                name: ringkv-backup
                optional: true
            image: registry.example/ringkv/cli:VERSION
            name: cli
            resources:
              requests:
                cpu: 500m
                memory: 128Mi
            securityContext:
              allowPrivilegeEscalation: false
              capabilities:
                drop:
                - ALL
              readOnlyRootFilesystem: true
            volumeMounts:
            - mountPath: /tmp
              name: tmp
          restartPolicy: Never
          securityContext:
            fsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          volumes:
          - emptyDir: {}
            name: tmp
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: ringkv-backup-changes}
spec:
  suspend: true
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60 # a run that is later gives way to the next
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 900 # no changes are saved while a run hangs
      template:
        metadata:
          annotations:
            linkerd.io/inject: disabled
          labels:
            app: ringkv-backup
            istio.io/dataplane-mode: none
            sidecar.istio.io/inject: "false"
        spec:
          automountServiceAccountToken: false
          containers:
          - args:
            - backup
            - -keep-days
            - "30"
            - -changes-only
            - s3://BUCKET/FOLDER
            env:
            - name: RINGKV_GATEWAY
              value: ringkv:8001
            - name: RINGKV_TEMPORARY_DIRS
              value: /tmp
            envFrom:
            - secretRef:
                name: ringkv-backup
                optional: true
            image: registry.example/ringkv/cli:VERSION
            name: cli
            resources:
              requests:
                cpu: 500m
                memory: 128Mi
            securityContext:
              allowPrivilegeEscalation: false
              capabilities:
                drop:
                - ALL
              readOnlyRootFilesystem: true
            volumeMounts:
            - mountPath: /tmp
              name: tmp
          restartPolicy: Never
          securityContext:
            fsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          volumes:
          - emptyDir: {}
            name: tmp
# Rendered from deploy/chart by `make chart`. Hash: de7325c1e7f49e5f
