# The values of the pods that integration/containers runs.
consul: {acls: true, tls: true}
backup: {place: /backups, claim: backups}
