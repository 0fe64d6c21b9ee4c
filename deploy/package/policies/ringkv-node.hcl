# Consul ACL policy for the nodes of ringkv, with the default -service ringkv-node.
service "ringkv-node" { policy = "write" }
service "ringkv-gateway" { policy = "read" }
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
session_prefix "" { policy = "read" }
key_prefix "ringkv/ringkv-node/" { policy = "write" }
