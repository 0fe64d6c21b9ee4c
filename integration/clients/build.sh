#!/usr/bin/env bash
# Builds what `make tools` runs of Vault and Terraform into a directory, from their Go modules.
set -euo pipefail
mkdir -p "$1"
into=$(realpath "$1")
cd "$(dirname "$0")"
here=$PWD
work=$into/source
trap 'rm -rf "$work"' EXIT

# source_of prints the directory of a module in the module cache.
source_of() {
	(cd / && go mod download "$1" && go list -m -f '{{.Dir}}' "$1")
}

# Vault's storage backend for Consul, unchanged, with the tests in vault/.
vault() {
	cp -R "$here/vault/." .
	mkdir -p physical/consul
	cp "$(source_of github.com/hashicorp/vault@v1.21.4)"/physical/consul/{consul,helpers}.go physical/consul
	go test -vet=off -c -o "$into/vault.test" .
}

# Terraform, and the tests of its backend for Consul. The only change removes the backends for other
# stores, whose SDKs are most of the build.
terraform() {
	cp -R "$(source_of github.com/hashicorp/terraform@v1.5.7)/." .
	chmod -R u+w .
	sed -i -E '/backend(Azure|Cos|GCS|Kubernetes|OSS|Pg|S3)\b/d' internal/backend/init/init.go
	go build -ldflags '-s -w' -o "$into/terraform" .
	go test -vet=off -c -o "$into/terraform.test" ./internal/backend/remote-state/consul
}

for tool in vault terraform; do
	rm -rf "$work"
	mkdir "$work"
	(cd "$work" && "$tool")
done
