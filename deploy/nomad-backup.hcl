# Hourly backups of ringkv on Nomad. A periodic job needs a file of its own, beside nomad.hcl.
#
# Name your place in `args`, and a gateway in RINGKV_GATEWAY. Then, after `make images`:
#   nomad var put nomad/jobs/ringkv-backup AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... AWS_REGION=...
#   nomad job run bin/nomad-backup.hcl
#   nomad job periodic force ringkv-backup        # try it once
# Each item of that variable becomes an environment variable: add AWS_ENDPOINT_URL and
# CONSUL_HTTP_TOKEN if you need them. With -s3-role, the job runs without the variable.
# The machines must resolve names in .consul, by forwarding DNS to Consul. Otherwise put an address
# into RINGKV_GATEWAY. See deploy/docs/backup.md.

job "ringkv-backup" {
  type = "batch"

  periodic {
    crons            = ["0 * * * *"]
    prohibit_overlap = true
  }

  group "backup" {
    # The backup is first written to this disk.
    ephemeral_disk {
      size = 2048
    }

    task "backup" {
      driver = "docker"
      config {
        image        = "registry.example/ringkv/cli:VERSION"
        network_mode = "host"
        args         = ["backup", "-keep-days", "30", "s3://BUCKET/FOLDER"]
      }
      env {
        # Outside of the namespace "default", the service is ringkv-NAMESPACE-gateway.
        RINGKV_GATEWAY = "ringkv-gateway.service.consul:8001"
        TMPDIR         = "/alloc/tmp"

        # These end with the job, so ringkv refuses a place in them.
        RINGKV_TEMPORARY_DIRS = "/alloc:/local:/secrets:/tmp:/var/tmp"
      }
      template {
        # Without the guard, nomadVar would wait for the variable for ever, and hold up all later runs.
        data        = <<-EOT
          {{ if nomadVarExists "nomad/jobs/ringkv-backup" }}
          {{ with nomadVar "nomad/jobs/ringkv-backup" }}{{ range .Tuples }}
          {{ .K }}={{ .V | toJSON }}
          {{ end }}{{ end }}{{ end }}
        EOT
        destination = "secrets/backup.env"
        env         = true
      }
      resources {
        cpu    = 500
        memory = 512
      }
    }
  }
}
