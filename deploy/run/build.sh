#!/bin/sh
# build.sh OUTPUT ARGUMENT...: runs `go build -o OUTPUT ARGUMENT...` and reports on stderr how many
# packages it has compiled: in one updating line on a terminal, otherwise in a line for each tenth.
# With BUILD_SECONDS set, it gives up after that long with exit status 124, as timeout(1) does.
set -eu
output=$1
shift
started=$(date +%s)

go_with_deadline() {
	if [ -z "${BUILD_SECONDS:-}" ]; then
		go "$@"
		return
	fi
	left=$((started + BUILD_SECONDS - $(date +%s)))
	[ "$left" -gt 0 ] || return 124 # to timeout, 0 means no limit
	timeout --foreground "$left" go "$@"
}

# show_progress reads the output of `go build -v`, which names each package that it compiles, and
# exits with the status in the last line. All other lines, such as errors, are passed on.
show_progress() {
	compiled=0 tenths=0 erase=
	while IFS= read -r line; do
		case $line in
		"build.sh: status "*)
			printf '%b' "$erase"
			return "${line##* }"
			;;
		"" | *[!A-Za-z0-9./_~+-]*)
			printf '%b%s\n' "$erase" "$line"
			continue
			;;
		esac
		[ "$compiled" -lt "$total" ] || continue
		compiled=$((compiled + 1))
		progress="compiling package $compiled of $total"
		[ "$compiled" -lt "$total" ] || progress="$progress, then linking"
		if [ -t 1 ]; then
			erase='\r\033[K'
			printf '%b%s' "$erase" "$progress"
		elif [ $((10 * compiled / total)) -gt "$tenths" ]; then
			tenths=$((10 * compiled / total))
			echo "$progress"
		fi
	done
	return 1
}

# Packages in the build cache aren't compiled again, so they don't count. go list reports a main
# package as stale unless it is installed.
stale=$(go_with_deadline list -deps \
	-f '{{if and .Stale (ne .StaleReason "not installed but available in build cache")}}x{{end}}' "$@")
total=$(echo "$stale" | grep -c x || true)

{
	status=0
	go_with_deadline build -v -o "$output" "$@" 2>&1 || status=$?
	echo "build.sh: status $status"
} | show_progress >&2
