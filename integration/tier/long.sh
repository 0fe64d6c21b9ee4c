#!/bin/sh
# long.sh DIRECTORY...: prints the arguments with which go test runs only the long tests below these
# directories, which are those that call tier.Long. It fails if a call is outside of a test function.
set -eu
awk '
/^func / { test = $2; sub(/\(.*/, "", test) }
/^[ \t]+tier\.Long\(/ {
	if (test !~ /^Test/) {
		print FILENAME ":" FNR ": call tier.Long in the test function itself" >"/dev/stderr"
		failed = 1
	}
	tests = tests (tests ? "|" : "") test
	dir = FILENAME
	sub(/\/[^\/]*$/, "", dir)
	if (!seen[dir]++) dirs = dirs " ./" dir
}
END {
	if (failed || !tests) exit 1
	print dirs " -run ^(" tests ")$"
}' $(find "$@" -name '*_test.go' | sort) </dev/null
