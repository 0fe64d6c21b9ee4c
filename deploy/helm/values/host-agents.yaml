# The values of deploy/kubernetes.yaml. Users apply that file over earlier releases, so it must neither move data,
# nor take pods out of Consul's service mesh.
consul: {hostAgents: true}
trust: auto
node: {zoneFromLabel: false}
podAnnotations: {consul.hashicorp.com/connect-inject: null}
