#!/usr/bin/env bash
# Generates a client from openapi.yaml, and builds it with main.go into a directory, as generated-client.
set -euo pipefail
mkdir -p "$1"
into=$(realpath "$1")
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# `go tool` would ignore GOFLAGS, and compile the standard library once more.
go build -ldflags '-s -w' -o "$into/" tool
"$into/oapi-codegen" -generate types,client -package main -o "$work/client.go" \
	../../../gateway/handlers/openapi/openapi.yaml
cp go.mod go.sum main.go "$work"
go -C "$work" build -gcflags '-N -l' -ldflags '-s -w' -o "$into/generated-client"
