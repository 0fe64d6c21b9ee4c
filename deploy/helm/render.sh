#!/bin/sh
# Lints the chart, and writes its three renderings. Usage, in deploy/: helm/render.sh HELM
set -eu
helm=$1

# render FILE HEADER [FLAG...] ends FILE with a hash of its sources and its text, which deploy/lint compares.
render() {
	file=$1 header=$2
	shift 2
	"$helm" lint --strict --quiet chart -f helm/values/images.yaml "$@"
	objects=$("$helm" template ringkv chart -f helm/values/images.yaml "$@")
	printf '%s\n' "$objects" | sed '1d; /^# Source: /d; /^$/d' | cat "$header" - >"$file"
	sources=$(find chart helm/values helm/header.txt helm/render.sh -type f ! -name '.*' | LC_ALL=C sort)
	hash=$(cat $sources "$file" | sha256sum | cut -c 1-16)
	echo "# Rendered from deploy/chart by \`make chart\`. Hash: $hash" >>"$file"
}

render kubernetes.yaml helm/header.txt -f helm/values/host-agents.yaml
render helm/rendered/defaults.yaml /dev/null
render helm/rendered/secured.yaml /dev/null -f helm/values/secured.yaml
