# Hourly backups of ringkv on Nomad. A periodic job needs a file of its own, beside nomad.hcl.
# Run nomad-backup-changes.hcl too, which saves the changes of each minute.
#
# Name your place in `args`. Then, after `make images`:
#   nomad var put nomad/jobs/ringkv-backup AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... AWS_REGION=...
#   nomad job run bin/nomad-backup.hcl
#   nomad job periodic force ringkv-backup        # try it once
# Each item of that variable becomes an environment variable: add AWS_ENDPOINT_URL if you need it. If Consul
# has ACLs, add CONSUL_HTTP_TOKEN, with the policy ringkv-backup.hcl. With -s3-role and without ACLs, the job runs
# without the variable. See deploy/docs/backup.md.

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
        # The gateway of this machine. With several clusters, give this job the node_pool of its cluster's gateways.
        RINGKV_GATEWAY = "127.0.0.1:8001"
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
