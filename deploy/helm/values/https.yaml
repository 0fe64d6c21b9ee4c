# These values add to secured.yaml: HTTPS for clients, a user ID such as OpenShift assigns, and Consul behind a balancer.
consul: {port: 443}
podSecurityContext: {runAsUser: 1000650000, fsGroup: 1000650000}
gateway: {tls: {secretName: ringkv-tls}}
