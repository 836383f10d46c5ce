#!/usr/bin/env bash
# Runs every fuzz target for FUZZ_SECONDS (default 10), one per core. If a file is given, appends "ok NAME" or "failed
# NAME" to it for each target.
#
# Build all targets together, instrumenting only this module. "go test -fuzz" would rebuild every library with
# coverage and link once per target.
set -uo pipefail
cd "$(dirname "$0")/../.."
steps=${1:-/dev/null}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# "./dir FuzzName" for each target.
targets=$(grep -rnoE --include='*_test.go' --exclude-dir=testdata --exclude-dir=.cache '^func Fuzz[A-Za-z0-9_]*' . |
	sed -E 's|^(.*)/[^/]*:[0-9]+:func |\1 |' | sort -u)
if [ -z "$targets" ]; then
	echo "no fuzz targets"
	exit 0
fi
module=$("${GO:-go}" list -m)
corpus=$("${GO:-go}" env GOCACHE)/fuzz/$module # where go test -fuzz keeps it, too
mapfile -t dirs < <(cut -d ' ' -f 1 <<<"$targets" | sort -u)

# Each package is linked into its own directory, because several packages have the same name.
build() {
	local flags="-gcflags=$module/...=-dwarf=false -d=libfuzzer"
	"${GO:-go}" list -export -test "$flags" "${dirs[@]}" >/dev/null &&
		printf '%s\n' "${dirs[@]}" | xargs -P "$(nproc)" -I{} "${GO:-go}" test -c -vet=off "$flags" -ldflags=-w -o "$work/{}/fuzz.test" {}
}
if ! out=$(build 2>&1); then
	printf '%s\n' "$out"
	echo "FAILED  fuzz: the targets do not build"
	echo "failed fuzz build" >>"$steps"
	exit 1
fi

one() { # one WORK CORPUS SECONDS DIR NAME
	local out what="fuzz $4 $5"
	out=$(cd "$4" && "$1/$4/fuzz.test" -test.run='^$' -test.fuzz="^$5\$" -test.fuzztime="$3s" -test.timeout=0 \
		-test.parallel=1 -test.fuzzminimizetime=1s -test.fuzzcachedir="$2/${4#./}" 2>&1)
	# Go can report its own time limit as a failure; then there is no input.
	if [ $? -ne 0 ] && ! { grep -q 'context deadline exceeded' <<<"$out" && ! grep -q 'Failing input written' <<<"$out"; }; then
		printf '%s\nFAILED  %s\n' "$out" "$what"
		echo "failed $what" >>"$1/steps"
		return
	fi
	if ! grep -q '^fuzz: ' <<<"$out"; then
		echo "skipped $what"
		echo "out $what: the target was skipped" >>"$1/steps"
		return
	fi
	echo "ok      $what ($3s, $(grep -oE 'execs: [0-9]+' <<<"$out" | tail -1))"
	echo "ok $what" >>"$1/steps"
}
export -f one
xargs -P "$(nproc)" -L 1 bash -c 'one "$0" "$@"' "$work" "$corpus" "${FUZZ_SECONDS:-10}" <<<"$targets"
cat "$work/steps" >>"$steps"
[ "$(grep -cE '^(ok|out) ' "$work/steps")" = "$(wc -l <<<"$targets")" ]
