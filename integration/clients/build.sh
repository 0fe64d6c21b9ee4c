#!/usr/bin/env bash
# Builds Terraform, and the tests of its backend for Consul, into a directory for `make tools`.
set -euo pipefail
mkdir -p "$1"
into=$(realpath "$1")
work=$into/source
trap 'rm -rf "$work"' EXIT

# This is the last release under MPL-2.0.
module=github.com/hashicorp/terraform@v1.5.7
source=$(cd / && go mod download $module && go list -m -f '{{.Dir}}' $module)
rm -rf "$work"
cp -R "$source" "$work"
cd "$work"
chmod -R u+w .
# The only change removes the backends for other stores, whose SDKs are most of the build.
sed -i -E '/backend(Azure|Cos|GCS|Kubernetes|OSS|Pg|S3)\b/d' internal/backend/init/init.go
go build -ldflags '-s -w' -o "$into/terraform" .
go test -vet=off -c -o "$into/terraform.test" ./internal/backend/remote-state/consul
