#!/bin/sh
# licenses.sh PACKAGE...: prints the licenses and notices of Go and of each module that the packages link, for the
# GOOS and GOARCH of the environment. It fails if a module has no license file.
set -eu
export CGO_ENABLED=0 LC_ALL=C
tab=$(printf '\t')

# texts DIRECTORY prints the paths of the legal texts in a directory.
texts() {
	for text in "$1"/[Ll][Ii][Cc][Ee][Nn][CcSs][Ee]* "$1"/UNLICENSE* "$1"/COPYING* "$1"/COPYRIGHT* \
		"$1"/[Nn][Oo][Tt][Ii][Cc][Ee]* "$1"/PATENTS*; do
		if [ -f "$text" ] && [ "$text" = "${text%.go}" ]; then printf '%s\n' "$text"; fi
	done
}

heading() { printf '\n\n======== %s ========\n' "$1"; }

# show ROOT prints each file that standard input names, below its path from ROOT.
show() {
	while read -r file; do
		printf '\n--- %s ---\n\n' "${file#"$1"/}"
		cat "$file"
	done
}

# A line has a module with its version, a package's path within the module, and the package's directory.
packages=$(go list -tags nomsgpack -deps -f '{{if .Module}}{{if not .Module.Main -}}
	{{.Module}}{{"\t"}}.{{slice .ImportPath (len .Module.Path)}}{{"\t"}}{{.Dir}}{{end}}{{end}}' "$@")

echo "ringkv's programs contain the following third-party software. The source of each module is"
echo "available under its name and version, with: go mod download NAME@VERSION"

heading "Go $(go env GOVERSION): the runtime and the standard library"
root=$(go env GOROOT)
# Distributions such as Homebrew move Go's license elsewhere. The Go project's modules have the same text, and this
# script's repository requires one of them.
[ -f "$root/LICENSE" ] || root=$(go -C "$(dirname "$0")/../.." list -f '{{.Dir}}/..' golang.org/x/sys/unix)
[ -f "$root/LICENSE" ] || { echo "licenses.sh: Go's LICENSE is missing: use a Go from https://go.dev/dl" >&2; exit 1; }
texts "$root" | show "$root"

printf '%s\n' "$packages" | cut -f 1 | sort -u | grep . | while read -r module; do
	own=$(printf '%s\n' "$packages" | awk -F "$tab" -v module="$module" '$1 == module')
	IFS=$tab read -r _ path dir <<-END
		$own
	END
	root=${dir%"${path#.}"}
	texts "$root" | grep -qiE '/((un)?licen[sc]e|copying)[^/]*$' || {
		echo "licenses.sh: $module has no license file in $root: use a version that has one, or drop the module" >&2
		exit 1
	}
	heading "$module"
	# Code that a module has copied from elsewhere has its license in the package's directory, or in one above.
	printf '%s\n' "$own" | awk -F "$tab" '{ do print substr($2, 2); while (sub("/[^/]*$", "", $2)) }' | sort -u |
		while read -r path; do texts "$root$path"; done | show "$root"
done
