# A namespace holds one cluster. See deploy/docs/installation.md#kubernetes.

# Both are required. `make images REGISTRY=...` prints them.
image:
  registry: ""
  tag: ""

consul:
  # The name of Consul's servers. This default fits Consul's chart with global.name=consul in the namespace consul.
  host: consul-server.consul.svc
  # Use the agent on each pod's machine in place of `host`. In Consul's chart, that needs client.enabled.
  # Drain a machine before its agent stops for five minutes: the nodes then refuse that machine's gateway.
  hostAgents: false
  # Use HTTPS on port 8501, with ca.pem from the Secret. For host agents with auto-encrypt, that is the Connect CA.
  tls: false
  # The name in the servers' certificates: server.DATACENTER.DOMAIN. Host agents are verified by their IP address.
  tlsServerName: server.dc1.consul
  # Require node-token and gateway-token in the Secret, and mount them as files, so that rotation needs no restart.
  # Otherwise these tokens are optional, and a pod reads its token only when it starts.
  acls: false
  secret: ringkv-consul

# The nodes' service in Consul. Never change it for a cluster that exists: another name is another cluster.
# With this default, the name of the namespace may have up to 48 characters.
service: ringkv-$(NAMESPACE)-node

# If Consul has ACLs, every client needs a token. If it has none, these networks may read and write all keys.
trust: auto,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10

# The pods reach each other by IP address, so they stay out of Consul's service mesh.
podAnnotations:
  consul.hashicorp.com/connect-inject: "false"

node:
  replicas: 3
  # Kubernetes refuses to change these two after the installation.
  storage: 20Gi
  storageClass: ""
  # Turn this off only to try ringkv on fewer machines than nodes.
  onePerMachine: true
  # Take -zone from the pod's label topology.kubernetes.io/zone, which Kubernetes sets from version 1.35 on.
  # If a running cluster gains zones, its first updated node needs room for a replica of every key.
  zoneFromLabel: true
  # How long a node that is told to stop may wait until the cluster can spare it. A drain may take as long.
  stopWaitSeconds: 1800
  # 512Mi are for 600,000 keys on a node: see deploy/docs/limits.md#sizing.
  resources: {requests: {cpu: 500m, memory: 512Mi}}
  # Further flags, such as [-history=30d].
  args: []
  # Any of the pod's nodeSelector, tolerations, priorityClassName, serviceAccountName and imagePullSecrets.
  pod: {}

gateway:
  replicas: 2
  # The names under which browsers and Node.js are trusted, besides ringkv. The default lacks ringkv.NAMESPACE,
  # which may be somebody's public domain, as for the namespaces dev and app.
  hostNames: ringkv.$(NAMESPACE).svc,ringkv.$(NAMESPACE).svc.cluster.local
  resources: {requests: {cpu: 500m, memory: 512Mi}}
  args: []
  pod: {}

backup:
  # s3://BUCKET/FOLDER, or /backups with `claim`. While this is empty, the CronJob is suspended.
  place: ""
  # An existing PersistentVolumeClaim to mount at /backups.
  claim: ""
  # Each entry of this optional Secret is an environment variable, such as AWS_ACCESS_KEY_ID.
  secret: ringkv-backup
  schedule: "0 * * * *"
  keepDays: 30
  resources: {requests: {cpu: 500m, memory: 128Mi}}
  args: []
  pod: {}
