# The values of deploy/kubernetes.yaml. Users apply that file over earlier releases, so it must neither trust more
# networks than they did, nor move data, nor take pods out of Consul's service mesh.
consul: {hostAgents: true}
trust: auto,10.0.0.0/8
node: {zoneFromLabel: false}
podAnnotations: {consul.hashicorp.com/connect-inject: null}
