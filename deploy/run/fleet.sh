#!/usr/bin/env bash
# Plays five machines of the service web beside `make run`, until Ctrl-C, so that you can try a rollout.
# Each machine watches the key app/pool at its own address. Its check fails while the value is 0.
set -euo pipefail
gateway=${RINGKV_GATEWAY:-localhost:8001}
machines=(web-1 web-2 web-3 web-4 web-5)
max_wait_seconds=1800 # the first make run also builds Consul

# catalog VERB JSON changes Consul's catalog. The gateway passes the request on.
catalog() { curl -fsS -o /dev/null -X PUT -d "$2" "$gateway/v1/catalog/$1"; }

play() {
	local name=$1 index=0 had=- response pool status
	while response=$(curl -isS "$gateway/as/$name/v1/kv/app/pool?raw&wait=30s&index=$index") &&
		[[ $response =~ X-Consul-Index:\ ([0-9]+) ]]; do
		index=${BASH_REMATCH[1]}
		pool=$(sed $'1,/^\r$/d' <<<"$response" | tr -cd '[:alnum:]')
		[ "$pool" != "$had" ] || continue
		had=$pool status=passing
		[ "$pool" != 0 ] || status=critical
		catalog register "{\"Node\":\"$name\",\"Address\":\"127.0.0.1\",\"Service\":{\"Service\":\"web\"},
			\"Check\":{\"Name\":\"http\",\"ServiceID\":\"web\",\"Status\":\"$status\",\"Output\":\"the pool is $pool\"}}"
		echo "$name: the pool is ${pool:-not set}, $status"
	done
}

stop() {
	for job in $(jobs -p); do kill -- "-$job" 2>/dev/null || true; done
	for name in "${machines[@]}"; do catalog deregister "{\"Node\":\"$name\"}" 2>/dev/null || true; done
}

# is_ready succeeds once the gateway reaches Consul, and answers reads.
is_ready() {
	curl -fs -m 5 -o /dev/null "$gateway/v1/status/leader" &&
		[[ $(curl -s -m 5 -o /dev/null -w '%{http_code}' "$gateway/v1/kv/app/pool") =~ 200|404 ]]
}

command -v curl >/dev/null || { echo "this script needs curl: install it" >&2; exit 1; }
is_ready || echo "waiting for a gateway with a Consul at $gateway, which make run starts" >&2
until is_ready; do
	if ((SECONDS > max_wait_seconds)); then
		echo "there is no gateway with a Consul at $gateway: start one with make run" >&2
		exit 1
	fi
	sleep 1
done
trap stop EXIT
set -m # each machine gets a process group, so that stop ends its curl, too
for name in "${machines[@]}"; do play "$name" </dev/null & done
set +m
wait
