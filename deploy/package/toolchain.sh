#!/bin/sh
# toolchain.sh [VERSION]: prints the Go toolchain with which to build what users get, in place of the local Go or of that
# VERSION, such as go1.26.8. It prints nothing if that one has the fixes, or if GOTOOLCHAIN names a version.
#
# GOTOOLCHAIN=local names none: it is the default of Go's Docker images, and of some distributions.
set -eu

# The first patch release that is known to have the fixes, for each series of Go. Later series have them all.
fixed="26.9 27.3"
newest=${fixed##* }

case ${GOTOOLCHAIN:-$(go env GOTOOLCHAIN 2>/dev/null || true)} in go1*) exit 0 ;; esac

# This is empty for a release candidate, or a development version.
version=$(echo "${1-$(go env GOVERSION)}" | sed -n 's/^go1\.\([0-9][0-9]*\.[0-9][0-9]*\).*/\1/p')
if [ -n "$version" ]; then
	[ "${version%.*}" -le "${newest%.*}" ] || exit 0
	for first in $fixed; do
		[ "${version%.*}" -ne "${first%.*}" ] || [ "${version#*.}" -lt "${first#*.}" ] || exit 0
	done
fi
echo "go1.$newest"
