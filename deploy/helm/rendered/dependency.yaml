apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ringkv-node}
spec:
  maxUnavailable: 1 # two of a key's three replicas have to answer
  selector: {matchLabels: {app: ringkv-node}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "named"
  annotations: {}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "ringkv-backup"
  annotations: {"role":"backup"}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "ringkv-mirror"
  annotations: {}
---
apiVersion: v1
kind: Service
metadata:
  name: ringkv
  labels:
    app.kubernetes.io/component: gateway
    app.kubernetes.io/name: ringkv
    release: prometheus
  annotations:
    team: storage
spec:
  selector: {app: ringkv-gateway}
  ports: [{name: http, port: 8001, appProtocol: https}]
---
apiVersion: v1
kind: Service
metadata:
  name: ringkv-node
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/name: ringkv
    release: prometheus
  annotations:
    team: storage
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
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: disabled
        role: gateway
        team: storage
      labels:
        app: ringkv-gateway
        istio.io/dataplane-mode: none
        role: gateway
        sidecar.istio.io/inject: "false"
        team: storage
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: storage
                operator: Exists
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: ringkv-gateway
              topologyKey: kubernetes.io/hostname
            weight: 100
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: consul
            topologyKey: rack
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
          value: auto,10.42.0.0/16
        - name: HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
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
        - name: RINGKV_TLS_CERT_FILE
          value: /tls/tls.crt
        - name: RINGKV_TLS_KEY_FILE
          value: /tls/tls.key
        - name: GOMAXPROCS
          value: "2"
        - name: CONSUL_HTTP_ADDR
          value: '[$(HOST)]:8500'
        image: registry.example/ringkv/gateway:VERSION
        imagePullPolicy: Always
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
          readOnlyRootFilesystem: false
        volumeMounts:
        - mountPath: /consul
          name: consul
        - mountPath: /tmp
          name: tmp
        - mountPath: /tls
          name: tls
        - mountPath: /extra
          name: extra
      - image: registry.example/extra
        name: extra
      imagePullSecrets:
      - name: by-name
      - name: as-object
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: named
      terminationGracePeriodSeconds: 25
      topologySpreadConstraints:
      - maxSkew: 2
        topologyKey: rack
        whenUnsatisfiable: DoNotSchedule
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
      - name: tls
        secret:
          items:
          - key: tls.crt
            path: tls.crt
          - key: tls.key
            path: tls.key
          secretName: public
      - configMap:
          name: extra
        name: extra
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ringkv-mirror-all}
spec:
  replicas: 1 # during an update, the second pod stands by
  selector: {matchLabels: {"app":"ringkv-mirror","ringkv-mirror":"all"}}
  template:
    metadata:
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: disabled
        role: mirror
        team: storage
      labels:
        app: ringkv-mirror
        istio.io/dataplane-mode: none
        ringkv-mirror: all
        role: mirror
        sidecar.istio.io/inject: "false"
        team: storage
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: storage
                operator: Exists
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: consul
            topologyKey: rack
      automountServiceAccountToken: false
      containers:
      - args:
        - mirror
        - -from
        - gw.dc1:8001
        - -all
        env:
        - name: RINGKV_GATEWAY
          value: https://ringkv:8001
        - name: CONSUL_TLS_SERVER_NAME
          value: kv.example.com
        - name: CONSUL_HTTP_TOKEN
          valueFrom:
            secretKeyRef:
              key: mirror-token
              name: ringkv-consul
              optional: true
        - name: GOMAXPROCS
          value: "2"
        - name: CONSUL_HTTP_ADDR
          value: '[$(HOST)]:8500'
        image: registry.example/ringkv/cli:VERSION@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
        imagePullPolicy: Always
        name: cli
        resources:
          requests:
            cpu: 100m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: false
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /extra
          name: extra
      - image: registry.example/extra
        name: extra
      imagePullSecrets:
      - name: by-name
      - name: as-object
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: ringkv-mirror
      volumes:
      - configMap:
          name: extra
        name: extra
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
        consul.hashicorp.com/connect-inject: "false"
        linkerd.io/inject: disabled
        role: node
        team: storage
      labels:
        app: ringkv-node
        istio.io/dataplane-mode: none
        role: node
        sidecar.istio.io/inject: "false"
        team: storage
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: storage
                operator: Exists
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: ringkv-node
            topologyKey: kubernetes.io/hostname
          - labelSelector:
              matchLabels:
                app: consul
            topologyKey: rack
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
          value: auto,10.42.0.0/16
        - name: HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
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
        - name: RINGKV_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        - name: RINGKV_BOOTSTRAP_EXPECT
          value: "3"
        - name: RINGKV_STOP_WAIT
          value: 1800s
        - name: RINGKV_HISTORY_DISK_PERCENT
          value: "50"
        - name: GOMAXPROCS
          value: "2"
        - name: CONSUL_HTTP_ADDR
          value: '[$(HOST)]:8500'
        image: registry.example/ringkv/node:VERSION
        imagePullPolicy: Always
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
          readOnlyRootFilesystem: false
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /consul
          name: consul
        - mountPath: /extra
          name: extra
      - image: registry.example/extra
        name: extra
      imagePullSecrets:
      - name: own
      - name: by-name
      - name: as-object
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 1820
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: ringkv-node
        maxSkew: 1
        minDomains: 3
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
      volumes:
      - name: consul
        secret:
          items:
          - key: ca.pem
            path: ca.pem
          optional: true
          secretName: ringkv-consul
      - configMap:
          name: extra
        name: extra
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
            consul.hashicorp.com/connect-inject: "false"
            linkerd.io/inject: enabled
            role: backup
            sidecar.istio.io/inject: "true"
            team: storage
          labels:
            app: ringkv-backup
            istio.io/dataplane-mode: none
            role: backup
            team: storage
        spec:
          affinity:
            nodeAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                nodeSelectorTerms:
                - matchExpressions:
                  - key: storage
                    operator: Exists
            podAntiAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
              - labelSelector:
                  matchLabels:
                    app: consul
                topologyKey: rack
          automountServiceAccountToken: false
          containers:
          - args:
            - backup
            - -keep-days
            - "30"
            - s3://BUCKET/FOLDER
            env:
            - name: RINGKV_GATEWAY
              value: https://ringkv:8001
            - name: CONSUL_TLS_SERVER_NAME
              value: kv.example.com
            - name: RINGKV_TEMPORARY_DIRS
              value: /tmp
            - name: GOMAXPROCS
              value: "2"
            - name: CONSUL_HTTP_ADDR
              value: '[$(HOST)]:8500'
            envFrom:
            - secretRef:
                name: ringkv-backup
                optional: true
            image: registry.example/ringkv/cli:VERSION@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
            imagePullPolicy: Always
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
              readOnlyRootFilesystem: false
            volumeMounts:
            - mountPath: /tmp
              name: tmp
            - mountPath: /extra
              name: extra
          - image: registry.example/extra
            name: extra
          imagePullSecrets:
          - name: by-name
          - name: as-object
          restartPolicy: Never
          securityContext:
            fsGroupChangePolicy: OnRootMismatch
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: ringkv-backup
          volumes:
          - emptyDir: {}
            name: tmp
          - configMap:
              name: extra
            name: extra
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
            consul.hashicorp.com/connect-inject: "false"
            linkerd.io/inject: enabled
            role: backup
            sidecar.istio.io/inject: "true"
            team: storage
          labels:
            app: ringkv-backup
            istio.io/dataplane-mode: none
            role: backup
            team: storage
        spec:
          affinity:
            nodeAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                nodeSelectorTerms:
                - matchExpressions:
                  - key: storage
                    operator: Exists
            podAntiAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
              - labelSelector:
                  matchLabels:
                    app: consul
                topologyKey: rack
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
              value: https://ringkv:8001
            - name: CONSUL_TLS_SERVER_NAME
              value: kv.example.com
            - name: RINGKV_TEMPORARY_DIRS
              value: /tmp
            - name: GOMAXPROCS
              value: "2"
            - name: CONSUL_HTTP_ADDR
              value: '[$(HOST)]:8500'
            envFrom:
            - secretRef:
                name: ringkv-backup
                optional: true
            image: registry.example/ringkv/cli:VERSION@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
            imagePullPolicy: Always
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
              readOnlyRootFilesystem: false
            volumeMounts:
            - mountPath: /tmp
              name: tmp
            - mountPath: /extra
              name: extra
          - image: registry.example/extra
            name: extra
          imagePullSecrets:
          - name: by-name
          - name: as-object
          restartPolicy: Never
          securityContext:
            fsGroupChangePolicy: OnRootMismatch
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: ringkv-backup
          volumes:
          - emptyDir: {}
            name: tmp
          - configMap:
              name: extra
            name: extra
# Rendered from deploy/chart by `make chart`. Hash: 30bd61639e48898d
