# The nodes of ringkv on Nomad. The gateways are in nomad-gateway.hcl, and backups in nomad-backup.hcl.
# The guide is deploy/docs/nomad.md.
#
# UPGRADING
# - If your job has a group "gateways", run nomad-gateway.hcl FIRST: this file stops those gateways. Copy your
#   RINGKV_TRUST into both files, until all clients have tokens. See deploy/docs/nomad.md#upgrading.
# - If your job has no `locals` block and runs in another namespace than "default", write its namespace in place
#   of "default" in that block of both files, and keep it so. Another name is another cluster. If you forget, the
#   update stops at its first node while the others serve: correct it, and run the job again.
# - Before any upgrade, set `count` to the number of nodes that you run.
#
# Install or upgrade: edit this file, except for the name of the image, and then
#   make images REGISTRY=registry.example/team    # ARCH=arm64 builds for another CPU
#   docker push ...                               # all images, as make prints them
#   nomad job run bin/nomad.hcl                   # this file, with the name of that image
# Each machine needs a Consul agent. If that has TLS, add its CONSUL_ variables to `env`.
# Machines for nodes also offer a directory that belongs to the user 65532, in their client's
# configuration: host_volume "ringkv" { path = "/var/lib/ringkv" }
#
# Remove a node: never just lower `count`. See deploy/docs/nomad.md#removing-a-node.
#
# Drain a machine with `nomad node drain -enable -no-deadline -ignore-system MACHINE`. A deadline stops nodes even
# if another one still lacks its data. At "Drain complete", the node's keys have only two copies: KEEP THE MACHINE
# ON until `ringkv status` says that all keys have three. If the old node won't return, `kvnode remove` takes it
# out of the status.

# If Consul has ACLs, set NOMAD_VAR_node_token to a token with the policy ringkv-node.hcl, at each run.
variable "node_token" {
  default = ""
}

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

    # Without this block, a missed heartbeat makes Nomad start an empty node elsewhere, and stop the node that has
    # the data. With it, Nomad waits for the machine until lost_after has passed. To give a machine up sooner:
    #   nomad operator api -X POST /v1/node/MACHINE_ID/purge
    # Then wait for three copies, and run `kvnode remove`. See deploy/docs/nomad.md#abandoning-a-machine.
    disconnect {
      lost_after = "6h"
      replace    = false
      reconcile  = "keep_original"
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
        # A node serves keys too, and every job on its machine can reach it. Keep this as in nomad-gateway.hcl.
        RINGKV_TRUST      = "auto"
        CONSUL_HTTP_TOKEN = var.node_token

        # It takes three empty nodes to found a cluster, so that one can't after Consul has lost its data.
        RINGKV_BOOTSTRAP_EXPECT = "3"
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
      # memory is a hard limit, and all nodes reach it at about the same time. With a margin, this limit
      # is enough for 4.5 million keys on a node; of three nodes, each has all keys. Raise it before
      # ringkv_store_keys gets there, or folders that grow are stopped.
      # See deploy/docs/limits.md#sizing.
      resources {
        cpu    = 500
        memory = 2048
      }
    }
  }
}
