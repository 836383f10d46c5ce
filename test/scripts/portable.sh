#!/usr/bin/env bash
# The stage "portable" of the release check: portable.sh STEPS. It checks that "make test" does not depend on the
# machine, and appends "ok NAME" or "failed NAME" to the file STEPS for each step.
#
# The tests run in a copy of the checkout without Git history or external test data, beside a busy loop, and as an
# ordinary user: "nobody" if root starts the script. That user has an empty environment and an empty build cache.
set -uo pipefail
cd "$(dirname "$0")/../.."
steps=${1:-/dev/null}
go=${GO:-go}
east=Pacific/Chatham west=Pacific/Marquesas # at any time, the date in one of them differs from that in UTC

status=0
# step NAME COMMAND... runs a command. Its output is indented, so that the tests that it skips on purpose do not count
# as left out of the release check.
step() {
	local name=$1 result=ok
	shift
	printf '\n== %s (after %d s)\n' "$name" "$SECONDS"
	"$@" </dev/null 2>&1 | sed -u 's/^/    /' || result=failed status=1
	echo "$result $name" >>"$steps"
	[ $result = ok ]
}

dir=$(mktemp -d) || exit 1
long_tmp=$dir/temporary-directory # 39 bytes below /tmp, to reveal Unix socket paths that are near the length limit
busy_loop=
trap '[ -z "$busy_loop" ] || kill $busy_loop; rm -rf "$dir"' EXIT

# as_user [VARIABLE=VALUE]... COMMAND... runs a command in the copy.
as_user() {
	local switch=()
	[ "$(id -u)" != 0 ] || switch=(setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups)
	"${switch[@]}" env -i -C "$dir/bsmtpd" HOME="$dir" PATH="$("$go" env GOROOT)/bin:/usr/bin:/bin" GOPROXY=off "$@"
}

prepare() {
	local zone
	for zone in $east $west; do
		if [ "$(TZ=$zone date +%z)" = +0000 ]; then
			echo "the time zone $zone is unknown; install tzdata"
			return 1
		fi
	done
	mkdir "$dir/bsmtpd" "$long_tmp" || return
	tar -c --exclude=./.git --exclude=./.cache --exclude=./bin . | tar -x -C "$dir/bsmtpd" || return
	# The user cannot read root's module cache, so it gets its own from there.
	"$go" mod download || return
	GOPROXY=file://$("$go" env GOMODCACHE)/cache/download GOMODCACHE=$dir/go/pkg/mod GOFLAGS=-modcacherw "$go" mod download || return
	[ "$(id -u)" != 0 ] || chown -R nobody: "$dir" || return
	if ! as_user sh -c 'command -v go' >/dev/null; then
		echo "an ordinary user cannot run $("$go" env GOROOT)/bin/go; install Go in a directory such as /usr/local/go"
		return 1
	fi
	as_user make build
}

step "compiling for arm64" env GOOS=linux GOARCH=arm64 CGO_ENABLED=0 "$go" build -o /dev/null ./cmd/bsmtpd
step "preparing an ordinary user's copy" prepare || exit

while kill -0 $$; do :; done &>/dev/null & # it ends with this script, even after SIGKILL
busy_loop=$!
step "unit tier with GOMAXPROCS=16 in $east" as_user GOMAXPROCS=16 TZ=$east TMPDIR="$long_tmp" CI=true make test
step "unit tier with GOMAXPROCS=1 in $west" as_user GOMAXPROCS=1 TZ=$west CI=true make test
step "each measuring test alone" as_user TZ=$east make test-measurements
exit $status
