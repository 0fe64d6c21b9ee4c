#!/bin/sh
# skipped.sh COMMAND...: runs tests, and then lists those that tier.Need has skipped because this machine lacks
# something. If calls are nested, the outermost prints the list. The exit status is the command's.
[ -z "${TEST_SKIPPED:-}" ] || exec env "$@"
TEST_SKIPPED=$(mktemp) || exit
export TEST_SKIPPED
trap 'rm -f "$TEST_SKIPPED"' EXIT
trap 'exit 130' INT TERM
env "$@"
status=$?
if [ -s "$TEST_SKIPPED" ]; then
	echo "THESE TESTS DID NOT RUN on this machine:"
	sort -u "$TEST_SKIPPED" | sed 's/^/  /'
fi
exit $status
