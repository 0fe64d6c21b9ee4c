#!/bin/sh
# Checks that the chart's schema refuses wrong values by name. Usage, in deploy/: helm/check-schema.sh HELM
set -eu

# Each line has a wrong value, and what the error must name.
while read -r value name; do
	if output=$("$1" template ringkv chart -f helm/values/images.yaml -f helm/values/no-acls.yaml --set "$value" 2>&1); then
		echo "the chart accepts $value" >&2
		exit 1
	elif ! echo "$output" | grep -qF "'$name'"; then
		echo "the error for $value doesn't name $name: $output" >&2
		exit 1
	fi
done <<END
replicas=5                       replicas
image.registry=                  image.registry
image.registry=https://example   /image/registry
image.tag=                       image.tag
image.tag=1.0+abc                /image/tag
consul.acl=true                  acl
consul.tls=yes                   /consul/tls
consul.host=consul:8500          /consul/host
trust=                           trust
trust=null                       trust
trust=all                        /trust
node.replica=5                   replica
node.replicas=2                  /node/replicas
node.storage=20GB                /node/storage
node.stopWaitSeconds=5m          /node/stopWaitSeconds
node.resources.limits.memory=1GB /node/resources/limits/memory
node.resources.limits.mem=1Gi    mem
gateway.pod.toleration=x         toleration
backup.place=/tmp                /backup/place
backup.place=/backups            /backup/claim
backup.schedule=hourly           /backup/schedule
enabled=false                    enabled
global.imagePullSecrets=name     /global/imagePullSecrets
global.openshift=yes             /global/openshift
image.digests.node=latest        /image/digests/node
image.digests.backup=            backup
consul.port=65536                /consul/port
podLabels.app=mine               /podLabels/app
podSecurityContext.runAsUser=me  /podSecurityContext/runAsUser
node.env[0].name=NAMESPACE       /node/env/0/name
node.env[0].value=2              /node/env/0/value
node.pod.affinity.nodes=x        nodes
gateway.tls.secret=x             secret
mirror.instances.app=app/        /mirror/instances/app
mirror.instances.app={app/}      mirror.from
mirror.from=gw:8001,mirror.instances.app={-replace,-yes,app/} mirror.instances.app
mirror.from=gw:8001,mirror.instances.app={app/},mirror.args={--once=true} mirror.instances.app
node.strictZones=true,node.pod.topologySpreadConstraints[0].maxSkew=2 node.strictZones
END
