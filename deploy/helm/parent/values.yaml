# deploy/lint checks that each of these values reaches its place in rendered/dependency.yaml.
global:
  imagePullSecrets: [by-name, {name: as-object}]
  openshift: {enabled: true}
  ofAnotherChart: true

ringkv:
  enabled: true
  image:
    registry: registry.example
    tag: VERSION
    digests: {cli: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
    pullPolicy: Always
  consul: {hostAgents: true}
  trust: auto,10.42.0.0/16
  podAnnotations: {team: storage}
  podLabels: {team: storage}
  podSecurityContext: {fsGroupChangePolicy: OnRootMismatch}
  securityContext: {readOnlyRootFilesystem: false}
  node:
    strictZones: true
    service: &service {labels: {release: prometheus}, annotations: {team: storage}}
    env: &env [{name: GOMAXPROCS, value: "2"}, {name: CONSUL_HTTP_ADDR, value: "[$(HOST)]:8500"}]
    volumes: &volumes [{name: extra, configMap: {name: extra}}]
    volumeMounts: &mounts [{name: extra, mountPath: /extra}]
    extraContainers: &containers [{name: extra, image: registry.example/extra}]
    podLabels: {role: node}
    podAnnotations: {role: node}
    pod:
      imagePullSecrets: [{name: own}, {name: by-name}]
      affinity: &affinity
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: storage, operator: Exists}]}]
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: rack, labelSelector: {matchLabels: {app: consul}}}
  gateway:
    tls: {secretName: public, serverName: kv.example.com, publicCA: true}
    podDisruptionBudget: {enabled: false}
    service: *service
    env: *env
    volumes: *volumes
    volumeMounts: *mounts
    extraContainers: *containers
    podLabels: {role: gateway}
    podAnnotations: {role: gateway}
    serviceAccount: {create: true}
    pod:
      serviceAccountName: named
      affinity: *affinity
      topologySpreadConstraints: [{maxSkew: 2, topologyKey: rack, whenUnsatisfiable: DoNotSchedule}]
  backup:
    env: *env
    volumes: *volumes
    volumeMounts: *mounts
    extraContainers: *containers
    podLabels: {role: backup}
    podAnnotations: {role: backup, sidecar.istio.io/inject: "true", linkerd.io/inject: enabled}
    serviceAccount: {create: true, annotations: {role: backup}}
    pod: {affinity: *affinity}
  mirror:
    from: gw.dc1:8001
    instances: {all: [-all]}
    env: *env
    volumes: *volumes
    volumeMounts: *mounts
    extraContainers: *containers
    podLabels: {role: mirror}
    podAnnotations: {role: mirror}
    serviceAccount: {create: true}
    pod: {affinity: *affinity}
