# ringkv on Nomad: three nodes, and two gateways on port 8001 of their machines.
#
# UPGRADING a job that has no `locals` block and runs in another namespace than "default": write its
# namespace in place of "default" in that block, and keep it so. Another name is another cluster. If
# you forget, the update stops at its first node and gateway while the others serve: correct it, and
# run the job again. Before any upgrade, set `count` to the number of nodes that you run.
#
# Install or upgrade: edit this file, except for the names of the images, and then
#   make images REGISTRY=registry.example/team    # ARCH=arm64 builds for another CPU
#   docker push ...                               # all images, as make prints them
#   nomad job run bin/nomad.hcl                   # this file, with the names of these images
# RINGKV_TRUST has the networks whose programs need no Consul token: name yours.
# Each machine needs a Consul agent. If that has TLS or ACLs, add its CONSUL_ variables to both tasks.
# Machines for nodes also offer a directory that belongs to the user 65532, in their client's
# configuration: host_volume "ringkv" { path = "/var/lib/ringkv" }
# Each namespace is a cluster. The ports are fixed, so a second one needs machines of its own. Give
# their host_volume another name, also in `source` below: a node must never get the other's data.
#
# Backups are a job of their own: nomad-backup.hcl.
#
# Remove a node: never just lower `count`. Take one node at a time, and keep three. Nomad stops the
# allocation with the highest index, so from five nodes to four, ALLOC is the one that
# `nomad alloc status` names ringkv.nodes[4]:
#   1. nomad alloc exec ALLOC /bin/kvnode leave
#   2. Wait until `nomad alloc logs -stderr ALLOC` says "has left its cluster for good". From then on
#      the task fails at each restart, with exit status 2.
#   3. Lower `count` by one, and run the job again.
#   4. On that machine, delete /var/lib/ringkv/5000, or a later node can't start there.
#
# Drain a machine with `nomad node drain -enable -no-deadline MACHINE`. A deadline stops nodes even if
# another one still lacks its data.

locals {
  # All namespaces share Consul. One has the services ringkv-node and ringkv-gateway, and the others
  # have ringkv-NAMESPACE-node and ringkv-NAMESPACE-gateway.
  cluster = <<-EOT
    {{ $namespace := env "NOMAD_NAMESPACE" }}
    RINGKV_SERVICE=ringkv-{{ if ne $namespace "default" }}{{ $namespace }}-{{ end }}node
  EOT
}

job "ringkv" {
  group "nodes" {
    count = 3

    # A machine that fails takes one copy of a key along, never two.
    constraint {
      operator = "distinct_hosts"
      value    = "true"
    }

    # Two of the three copies of a key have to answer. So updates and drains take one node at a time,
    # and wait until it has its data. At the default -move-rate, 6 hours copy 420 GiB at most.
    update {
      max_parallel      = 1
      min_healthy_time  = "10s"
      healthy_deadline  = "6h"
      progress_deadline = "7h"
    }
    migrate {
      max_parallel     = 1
      min_healthy_time = "10s"
      healthy_deadline = "6h"
    }

    # A node stays on the machine that has its data: after an update if possible, and when it fails.
    ephemeral_disk {
      sticky = true
    }
    restart {
      mode     = "delay"
      attempts = 3
      delay    = "15s"
      interval = "1m"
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

    # Nodes register themselves in Consul. This is for Nomad, which waits until they are in sync.
    service {
      provider = "nomad"
      name     = "ringkv-node"
      port     = "http"
      check {
        type     = "http"
        path     = "/in-sync"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "node" {
      driver = "docker"
      config {
        image        = "registry.example/ringkv/node:VERSION"
        network_mode = "host"
      }
      env {
        RINGKV_TRUST = "loopback,10.0.0.0/8"
      }
      template {
        data        = local.cluster
        destination = "local/cluster.env"
        env         = true
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
      kill_timeout = "20s" # a program takes up to 15 s to end what is under way
      # memory is a hard limit, and all nodes reach it at about the same time. Plan 300 MB, and 365 MB
      # for each million keys on a node; of three nodes, each has all keys. This is for 4.5 million:
      # raise it before ringkv_store_keys gets there. See deploy/docs/limits.md#sizing.
      resources {
        cpu    = 500
        memory = 2048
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
        image        = "registry.example/ringkv/gateway:VERSION"
        network_mode = "host"
      }
      env {
        RINGKV_TRUST = "loopback,10.0.0.0/8"
      }
      template {
        data        = local.cluster
        destination = "local/cluster.env"
        env         = true
      }
      kill_timeout = "20s"
      resources {
        cpu    = 500
        memory = 1024
      }
    }
  }
}
