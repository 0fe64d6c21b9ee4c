# Saves each minute's changes beside the backups of nomad-backup.hcl. A job can't do both, since no changes would be saved
# while a backup runs.
#
# Give `args` the same flags and place as there, and this job's variable the same items. Then, after `make images`:
#   nomad var put nomad/jobs/ringkv-backup-changes AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... AWS_REGION=...
#   nomad job run bin/nomad-backup-changes.hcl

job "ringkv-backup-changes" {
  type = "batch"

  periodic {
    crons            = ["* * * * *"]
    prohibit_overlap = true
  }

  group "backup" {
    # A file is first written to this disk.
    ephemeral_disk {
      size = 2048
    }

    task "backup" {
      driver = "docker"
      config {
        image        = "registry.example/ringkv/cli:VERSION"
        network_mode = "host"
        args         = ["backup", "-changes-only", "-keep-days", "30", "s3://BUCKET/FOLDER"]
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
          {{ if nomadVarExists "nomad/jobs/ringkv-backup-changes" }}
          {{ with nomadVar "nomad/jobs/ringkv-backup-changes" }}{{ range .Tuples }}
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
