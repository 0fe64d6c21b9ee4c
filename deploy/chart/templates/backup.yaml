{{- $backup := .Values.backup -}}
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
        {{- include "ringkv.pod" (dict "Values" .Values "name" "backup" "own" (include "ringkv.backupPod" .)) | nindent 8 }}
---
{{- $changesPod := include "ringkv.backupPod" (dict "Values" .Values "changesOnly" true) }}
apiVersion: batch/v1
kind: CronJob
metadata: {name: ringkv-backup-changes}
spec:
  suspend: {{ or (not $backup.place) (has "-changes=false" $backup.args) }}
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60 # a run that is later gives way to the next
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 900 # no changes are saved while a run hangs
      template:
        {{- include "ringkv.pod" (dict "Values" .Values "name" "backup" "own" $changesPod) | nindent 8 }}

{{- define "ringkv.backupPod" -}}
{{- $backup := .Values.backup -}}
{{- $command := list "backup" "-keep-days" (toString $backup.keepDays) -}}
{{- if .changesOnly -}}
  {{- $command = append $command "-changes-only" -}}
{{- end -}}
{{- $tls := .Values.gateway.tls | default dict -}}
{{- $mountsCA := and $tls.secretName (not $tls.publicCA) -}}
spec:
  restartPolicy: Never
  {{- if and .changesOnly $backup.claim }}
  affinity: # while a backup runs, only its machine may be able to mount the claim
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: ringkv-backup}}}
  {{- end }}
  containers:
    - name: cli
      args: {{ $backup.place | default "s3://BUCKET/FOLDER" | append (concat $command $backup.args) | toJson }}
      env:
        {{- include "ringkv.gatewayEnv" . | nindent 8 }}
        - {name: RINGKV_TEMPORARY_DIRS, value: /tmp} # /tmp ends with the pod, so it is no place for backups
        {{- if .Values.consul.acls }}
        - name: CONSUL_HTTP_TOKEN
          valueFrom: {secretKeyRef: {name: {{ quote .Values.consul.secret }}, key: backup-token, optional: true}}
        {{- end }}
      envFrom: [{secretRef: {name: {{ quote $backup.secret }}, optional: true}}]
      volumeMounts:
        - {name: tmp, mountPath: /tmp} # the backup is first written here
        {{- if $backup.claim }}
        - {name: backups, mountPath: /backups}
        {{- end }}
        {{- if $mountsCA }}
        - {name: tls, mountPath: /tls}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- with $backup.claim }}
    - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- if $mountsCA }}
    - name: tls # the job must not get the gateways' private key
      secret: {secretName: {{ quote $tls.secretName }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
{{- end }}
