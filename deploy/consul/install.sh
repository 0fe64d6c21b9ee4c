#!/bin/sh
# install.sh DIRECTORY [SECONDS]: installs the consul executable in DIRECTORY, unless there is one in
# it or on PATH. make calls it, and so do tests, which limit the build to SECONDS.
#
# It copies the executable out of the official image, if Docker has the image or can pull it.
# Otherwise it builds Consul from source, which takes several minutes.
set -eu
image=${CONSUL_IMAGE:-hashicorp/consul:1.22.3}
mkdir -p "$1"
target=$(cd "$1" && pwd)/consul

# is_installed fails for a build from source that doesn't have the router which go.mod asks for.
is_installed() {
	[ -x "$target" ] || return 1
	built=$(go version -m "$target" 2>/dev/null) || return 0
	! echo "$built" | grep -q 'mod.github.com/hashicorp/consul.v1\.14\.' || echo "$built" | grep -q httpmuxgo121=1
}

if is_installed || { [ ! -x "$target" ] && command -v consul >/dev/null; }; then
	exit 0
fi

give_up() {
	echo "Consul isn't built yet. Run the same command again: the build resumes where it stopped." >&2
	exit 1
}

# Two tests may run this at once. The second waits for the result of the first.
exec 9>"$target.lock"
if command -v flock >/dev/null && ! flock -n 9; then
	flock 9
	is_installed || give_up
	exit 0
fi

from_image() {
	[ "$(uname)" = Linux ] && docker version || return 1
	docker image inspect "$image" || timeout 120 docker pull "$image" || return 1
	container=$(docker create "$image") || return 1
	docker cp "$container:/bin/consul" "$target.new"
	docker rm "$container"
	"$target.new" version && mv "$target.new" "$target"
}

echo "there is no consul on PATH, or $target is outdated: looking for it in the image $image"
if from_image >/dev/null 2>&1; then
	echo "copied consul out of the image"
else
	rm -f "$target.new"
	echo "can't get the image: building Consul 1.14 from source, once. That takes about six minutes on two cores."
	echo "To try ringkv without waiting, press Ctrl-C and run make demo, which needs no Consul."
	cd "$(dirname "$0")"
	CGO_ENABLED=0 BUILD_SECONDS=${2:-} ../run/build.sh "$target" -trimpath -ldflags "-s -w" \
		github.com/hashicorp/consul || { [ $? != 124 ] || give_up; exit 1; }
fi
