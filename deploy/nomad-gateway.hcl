# The gateways of ringkv on Nomad: one on each machine, so that Nomad's templates always find one at
# 127.0.0.1:8001. A system job needs a file of its own, beside nomad.hcl. The guide is deploy/docs/nomad.md.
#
# Edit this file, except for the name of the image. Then, after `make images`:
#   nomad job run bin/nomad-gateway.hcl
# Each machine needs a Consul agent. If that has TLS, add its CONSUL_ variables to `env`.
#
# Before you point a Nomad client's `consul { address }` at its gateway:
# - List Nomad's servers in `client { servers }`. Otherwise the machine stays down after a reboot: Nomad would
#   look them up through a gateway that it starts only once it has found them.
# - With ACLs, give each task whose templates read keys a `consul {}` block. Otherwise it sends no token, and
#   Nomad restarts it with a file that lacks those keys.

# If Consul has ACLs, set NOMAD_VAR_gateway_token to a token with the policy ringkv-gateway.hcl, at each run.
variable "gateway_token" {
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

# Nomad may reach Consul only through this job. So the job must start without Consul's help: it has no `consul`
# block, no service in Consul, and no template that reads keys or services.
job "ringkv-gateway" {
  type = "system"

  group "gateways" {
    update {
      max_parallel     = 1
      min_healthy_time = "10s"
    }

    # Nomad doesn't reschedule the tasks of a system job, so it must never stop restarting them.
    restart {
      mode     = "delay"
      attempts = 3
      delay    = "15s"
      interval = "1m"
    }

    network {
      port "http" {
        static = 8001
      }
    }

    # Gateways register themselves in Consul. This is for Nomad, whose updates wait until they are ready.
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
        # If Consul has ACLs, "auto" means "none": every client needs a token. Don't write "loopback" then. Nomad
        # renders the templates of all jobs over loopback, so every job could read every key.
        # Without ACLs, "auto" means "loopback". To serve other machines too, write "auto,10.0.0.0/8".
        RINGKV_TRUST      = "auto"
        CONSUL_HTTP_TOKEN = var.gateway_token
      }
      template {
        data        = local.cluster
        destination = "local/cluster.env"
        env         = true
      }
      kill_timeout = "20s" # a program takes up to 15 s to end what is under way
      resources {
        cpu    = 500
        memory = 1024
      }
    }
  }
}
