#!/bin/sh
# Lints the chart, and writes its renderings. Usage, in deploy/: helm/render.sh HELM
set -eu
helm=$1
temporary=$(mktemp -d)
trap 'rm -rf "$temporary"' EXIT

# render FILE HEADER CHART [FLAG...] ends FILE with a hash of its sources and its text, which deploy/lint compares.
render() {
	file=$1 header=$2 chart=$3
	shift 3
	"$helm" lint --strict --quiet --with-subcharts "$chart" "$@"
	objects=$("$helm" template ringkv "$chart" "$@")
	printf '%s\n' "$objects" | sed '1d; /^# Source: /d; /^$/d' | cat "$header" - >"$file"
	sources=$(find chart helm/values helm/parent helm/header.txt helm/render.sh -type f ! -name '.*' | LC_ALL=C sort)
	hash=$(cat $sources "$file" | sha256sum | cut -c 1-16)
	echo "# Rendered from deploy/chart by \`make chart\`. Hash: $hash" >>"$file"
}

"$helm" lint --strict --quiet chart

images=helm/values/images.yaml
render kubernetes.yaml helm/header.txt chart -f $images -f helm/values/host-agents.yaml
render helm/rendered/defaults.yaml /dev/null chart -f $images -f helm/values/no-acls.yaml
render helm/rendered/secured.yaml /dev/null chart -f $images -f helm/values/secured.yaml
render helm/rendered/https.yaml /dev/null chart -f $images -f helm/values/secured.yaml -f helm/values/https.yaml
mirrors="-f helm/values/secured.yaml -f helm/values/https.yaml -f helm/values/mirrors.yaml"
render helm/rendered/mirrors.yaml /dev/null chart -f $images $mirrors

# `helm upgrade --reuse-values` puts the installed release's values in the place of the chart's defaults.
cp -R chart "$temporary/reused"
cp lint/testdata/3e82f80d/values.yaml "$temporary/reused"
render helm/rendered/reused.yaml /dev/null "$temporary/reused" -f $images -f helm/values/secured.yaml
render helm/rendered/reused-mirrors.yaml /dev/null "$temporary/reused" -f $images $mirrors

cp -R helm/parent "$temporary/parent"
mkdir "$temporary/parent/charts"
cp -R chart "$temporary/parent/charts/ringkv"
render helm/rendered/dependency.yaml /dev/null "$temporary/parent"
disabled=$("$helm" template ringkv "$temporary/parent" --set ringkv.enabled=false)
if [ -n "$disabled" ]; then
	echo "with ringkv.enabled=false, the parent chart still has objects" >&2
	exit 1
fi
