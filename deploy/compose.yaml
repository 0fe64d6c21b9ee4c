# Three nodes, two gateways and Consul: `make up` and `make down`.
#
# Each node has a Consul agent of its own. A restarted agent fails its checks for a moment, and so takes
# one node out of the ring, not all. An agent that stops doesn't leave, which would take its services along.
# All ports are published on this machine's loopback only: nobody here is asked for a token.

x-consul: &consul
  image: ringkv/consul:dev # the official image, or one that `make images` has built
  # The name of a stopped container is then unknown at once, and not looked for outside.
  dns_opt: ["ndots:1"]

x-agent: &agent
  <<: *consul
  # The agent is called by its hostname.
  command: >-
    agent -retry-join=consul -client=0.0.0.0 -data-dir=/consul/data -log-level=warn
    -hcl 'leave_on_terminate = false' -hcl 'check_update_interval = "0s"' -hcl 'disable_update_check = true'
    -hcl 'retry_interval = "1s"'
  depends_on: [consul]

# A request from outside a container is never from loopback. These are Docker's own networks.
# With auto, they need no token only as long as Consul has no ACLs.
x-trust: &trust
  RINGKV_TRUST: auto,172.16.0.0/12,192.168.0.0/16

x-node: &node
  image: ringkv/node:dev
  dns_opt: ["ndots:1"]
  stop_grace_period: 15s

# A gateway is called by its hostname and port.
x-gateway: &gateway
  image: ringkv/gateway:dev
  dns_opt: ["ndots:1"]
  depends_on: [node0, node1, node2]

services:
  consul:
    <<: *consul
    hostname: consul
    command: >-
      agent -server -bootstrap-expect=1 -ui -client=0.0.0.0 -data-dir=/consul/data -log-level=warn
      -hcl 'performance { raft_multiplier = 1 }' -hcl 'leave_on_terminate = false'
      -hcl 'check_update_interval = "0s"' -hcl 'disable_update_check = true'
    ports: ["127.0.0.1:8500:8500"]
    volumes: ["consul:/consul/data"]

  agent0:
    <<: *agent
    hostname: agent0
    volumes: ["agent0:/consul/data"]
  agent1:
    <<: *agent
    hostname: agent1
    volumes: ["agent1:/consul/data"]
  agent2:
    <<: *agent
    hostname: agent2
    volumes: ["agent2:/consul/data"]

  node0:
    <<: *node
    environment: &node0
      <<: *trust
      RINGKV_ID: node0
      RINGKV_ADVERTISE: node0:5000
      CONSUL_HTTP_ADDR: agent0:8500
      RINGKV_DESTROY: any
      RINGKV_BOOTSTRAP_EXPECT: "3"
    ports: ["127.0.0.1:5000:5000"]
    volumes: ["node0:/data"]
    depends_on: [agent0]
  node1:
    <<: *node
    environment:
      <<: *node0
      RINGKV_ID: node1
      RINGKV_ADVERTISE: node1:5000
      CONSUL_HTTP_ADDR: agent1:8500
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["node1:/data"]
    depends_on: [agent1]
  node2:
    <<: *node
    environment:
      <<: *node0
      RINGKV_ID: node2
      RINGKV_ADVERTISE: node2:5000
      CONSUL_HTTP_ADDR: agent2:8500
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["node2:/data"]
    depends_on: [agent2]

  gateway1:
    <<: *gateway
    hostname: gateway1
    environment:
      <<: *trust
      RINGKV_ADVERTISE: gateway1:8001
      CONSUL_HTTP_ADDR: consul:8500
    ports: ["127.0.0.1:8001:8001"]
  gateway2:
    <<: *gateway
    hostname: gateway2
    environment:
      <<: *trust
      RINGKV_ADVERTISE: gateway2:8001
      CONSUL_HTTP_ADDR: consul:8500
    ports: ["127.0.0.1:8002:8001"]

volumes: {consul: {}, agent0: {}, agent1: {}, agent2: {}, node0: {}, node1: {}, node2: {}}
