#!/usr/bin/env bash
# Lints all scripts of the gateway's page with TypeScript's compiler. They have no type annotations, so only these of its
# errors count: syntax and options, unknown names, imports that don't exist, names that are declared twice, assignments to
# constants, and unused code.
set -euo pipefail
cd "$(dirname "$0")/../../gateway/handlers/webui/files"
if ! command -v tsc >/dev/null; then
	echo "THE PAGE'S SCRIPTS WERE NOT LINTED: apt-get install node-typescript"
	test -z "${CI:-}"
	exit
fi
status=0
report=$(tsc --allowJs --checkJs --noEmit --noUnusedLocals --skipLibCheck --pretty false --target es2022 \
	--lib esnext,dom,dom.iterable ./*.js) || status=$?
if [ $status -ne 0 ] && ! grep -q 'error TS' <<<"$report"; then
	echo "tsc has failed with status $status: $report" >&2
	exit 1
fi
! grep -E 'error TS([156][0-9]{3}|2304|2552|18004|2305|2307|2459|2724|2300|2451|2588):' <<<"$report" >&2
