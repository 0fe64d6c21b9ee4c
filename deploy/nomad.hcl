# ringkv on Nomad: three nodes, and two gateways on port 8001 of their machines.
#
#   nomad job run deploy/nomad.hcl
#
# `make images` builds the images. Push them to your registry, and name them here as they are there.
# Each machine needs a Consul agent. Those for nodes also offer a directory that belongs to the user
# 65532, in their client's configuration: host_volume "ringkv" { path = "/var/lib/ringkv" }
# RINGKV_TRUST has the networks whose programs need no Consul token: name yours.

job "ringkv" {
  group "nodes" {
    count = 3

    # A machine that fails takes one copy of a key along, never two.
    constraint {
      operator = "distinct_hosts"
      value    = "true"
    }

    # Two of the three copies of a key have to answer. So one node at a time is restarted.
    update {
      max_parallel     = 1
      min_healthy_time = "10s"
    }

    network {
      port "http" {
        static = 5000
      }
    }

    volume "data" {
      type   = "host"
      source = "ringkv"
    }

    # Nodes register themselves in Consul. This is for Nomad, which waits until they are ready.
    service {
      provider = "nomad"
      name     = "ringkv-node"
      port     = "http"
      check {
        type     = "http"
        path     = "/health-check"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "node" {
      driver = "docker"
      config {
        image        = "ringkv/node:dev"
        network_mode = "host"
      }
      env {
        RINGKV_TRUST = "loopback,10.0.0.0/8"
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
      kill_timeout = "20s" # a program takes up to 15 s to end what is under way
      resources {
        cpu    = 500
        memory = 512
      }
    }
  }

  group "gateways" {
    count = 2

    constraint {
      operator = "distinct_hosts"
      value    = "true"
    }

    network {
      port "http" {
        static = 8001
      }
    }

    service {
      provider = "nomad"
      name     = "ringkv-gateway"
      port     = "http"
      check {
        type     = "http"
        path     = "/readyz"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "gateway" {
      driver = "docker"
      config {
        image        = "ringkv/gateway:dev"
        network_mode = "host"
      }
      env {
        RINGKV_TRUST = "loopback,10.0.0.0/8"
      }
      kill_timeout = "20s"
      resources {
        cpu    = 500
        memory = 1024
      }
    }
  }
}
