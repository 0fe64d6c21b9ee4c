{{- $backup := .Values.backup -}}
{{- $command := list "backup" "-keep-days" (toString $backup.keepDays) -}}
apiVersion: batch/v1
kind: CronJob
metadata: {name: ringkv-backup}
spec:
  suspend: {{ not $backup.place }}
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 43200 # no backup starts while one hangs
      template:
        metadata:
          labels: {app: ringkv-backup}
          annotations: {{ toJson .Values.podAnnotations }}
        spec:
          {{- include "ringkv.pod" $backup | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: cli
              image: {{ .Values.image.registry }}/ringkv/cli:{{ .Values.image.tag }}
              args: {{ $backup.place | default "s3://BUCKET/FOLDER" | append (concat $command $backup.args) | toJson }}
              env:
                - {name: RINGKV_GATEWAY, value: "ringkv:8001"}
                - {name: RINGKV_TEMPORARY_DIRS, value: /tmp} # /tmp ends with the pod, so it is no place for backups
                {{- if .Values.consul.acls }}
                - name: CONSUL_HTTP_TOKEN
                  valueFrom: {secretKeyRef: {name: {{ quote .Values.consul.secret }}, key: backup-token, optional: true}}
                {{- end }}
              envFrom: [{secretRef: {name: {{ quote $backup.secret }}, optional: true}}]
              {{- include "ringkv.container" $backup | nindent 14 }}
              volumeMounts:
                - {name: tmp, mountPath: /tmp} # the backup is first written here
                {{- if $backup.claim }}
                - {name: backups, mountPath: /backups}
                {{- end }}
          volumes:
            - {name: tmp, emptyDir: {}}
            {{- with $backup.claim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
