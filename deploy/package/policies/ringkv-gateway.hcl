# Consul ACL policy for the gateways of ringkv, with the default -service ringkv-node.
service "ringkv-gateway" { policy = "write" }
service "ringkv-node" { policy = "read" }
# For reading the rules of clients' tokens. It shows no token's secret. Without it, each key costs a call to Consul.
acl = "read"
# For reading the agent's datacenter, and its enable_key_list_policy.
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
# Only locks need this. Without it, none can be acquired, and a held lock may outlast its session.
session_prefix "" { policy = "read" }
# The node of remote clients' sessions. Without it, their locks end if this gateway's agent leaves.
node "ringkv-sessions" { policy = "write" }
key_prefix "ringkv/ringkv-node/" { policy = "read" }
