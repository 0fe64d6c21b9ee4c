# ringkv on Kubernetes: three nodes, and two gateways at http://ringkv:8001 for your programs.
#
# UPGRADING a cluster whose manifest has no RINGKV_SERVICE: set both values of RINGKV_SERVICE below
# to ringkv-node, and keep them so. Another name is another cluster. If you forget, the rollout stops
# at its first pod while the others serve: correct the name, apply again, and delete that pod.
# UPGRADING from 0.5 or earlier: keep your two values of RINGKV_TRUST until all clients and the backup
# have tokens. If Consul has ACLs, the value below refuses those that have none.
# Before any upgrade, set the StatefulSet's `replicas` to the number of nodes that you run, and wait
# until all are ready.
#
# Install or upgrade: edit this file, except for the names of the images, and then
#   make images REGISTRY=registry.example/team    # ARCH=arm64 builds for another CPU
#   docker push ...                               # all images, as make prints them
#   kubectl apply -f bin/kubernetes.yaml          # this file, with the names of these images
# RINGKV_TRUST begins with auto: if Consul has ACLs, every client needs a token. If it has none, the
# networks after auto are served: name those of your pods.
# RINGKV_HOST_NAMES has the names by which they ask the gateways, besides ringkv. Browsers and Node.js
# need a token under any other name. Correct it if your cluster's domain isn't cluster.local. It lacks
# ringkv.NAMESPACE, which may be somebody's public domain, as for the namespaces dev and app.
# Each namespace is a cluster, with the Consul services ringkv-NAMESPACE-node and
# ringkv-NAMESPACE-gateway. The name of the namespace may have up to 48 characters.
#
# Consul: each machine needs an agent. In Consul's Helm chart, that is client.enabled.
# - The chart fixes leave_on_terminate = true, so a stopped agent takes its machine's pods out of
#   Consul. They go on serving, and register again when it is back. If that may take five minutes,
#   drain the machine first: nodes then refuse its gateway.
# - With TLS, set CONSUL_HTTP_ADDR to https://$(HOST):8501 and CONSUL_CACERT to /consul/ca.pem, for
#   nodes and gateways. ca.pem is the CA of the agents: with auto-encrypt, that is the Connect CA.
# - With ACLs, make two tokens with the policies in deploy/docs/security.md, for this cluster's
#   service names.
# - The CA and the tokens go into one Secret. Leave out what you don't need:
#   kubectl create secret generic ringkv-consul --from-file=ca.pem \
#     --from-literal=node-token=... --from-literal=gateway-token=...
#
# Locks: a session belongs to a machine. If a gateway can't tell its client's, as for a pod with an
# address of its own, it takes its own. Then draining the GATEWAY's machine ends the lock once that
# Consul agent stops, even with a TTL, and the client's death doesn't end it without one. So have clients
# create sessions with a "TTL", and with their machine's name in Consul as "Node" (usually
# spec.nodeName). See deploy/docs/locks.md#sessions-of-remote-clients.
#
# Backups: in the CronJob at the end, name your place in `args`, and set `suspend` to false. Each entry
# of its Secret is an environment variable: add AWS_ENDPOINT_URL if needed, and with ACLs CONSUL_HTTP_TOKEN.
#   kubectl create secret generic ringkv-backup --from-literal=AWS_REGION=... \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl create job --from=cronjob/ringkv-backup first-backup    # try it once
#
# Remove a node: never just lower `replicas`. Take one node at a time, the one with the highest
# number, and keep three. From five nodes to four:
#   1. kubectl exec ringkv-node-4 -- /bin/kvnode leave
#   2. Wait until `kubectl logs ringkv-node-4` says "has left its cluster for good". From then on
#      the pod fails at each restart, with exit status 2.
#   3. kubectl scale statefulset ringkv-node --replicas=4     # and set `replicas` below
#   4. kubectl delete pvc data-ringkv-node-4                  # or a later ringkv-node-4 can't start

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
