# Consul ACL policy for the gateways of ringkv, with the default -service ringkv-node.
service "ringkv-gateway" { policy = "write" }
service "ringkv-node" { policy = "read" }
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
session_prefix "" { policy = "read" }
key_prefix "ringkv/ringkv-node/" { policy = "read" }
