#!/usr/bin/env bash
# Runs each test that measures something alone, RUNS (20) times: measurements.sh [PACKAGE...]. Each run is a new process,
# so that no earlier test has warmed a pool or a cache, and the runs differ in their number of processors.
#
# A test measures something if its own function calls package test/measure or time.Since. The second rule applies
# neither to the later tiers, which need root and peers, nor to simtest, whose runs the stage "scenarios" repeats.
set -uo pipefail
cd "$(dirname "$0")/../.."
go=${GO:-go}
runs=${RUNS:-20}
processors=(1 2 8 32)
if ! [[ $runs =~ ^[1-9][0-9]*$ ]]; then
	echo "RUNS=$runs is not a positive whole number" >&2
	exit 2
fi
work=$(mktemp -d) || exit 1
trap 'rm -rf "$work"' EXIT

# measuring_tests DIRECTORY prints the name and the tier of each such test in a package.
measuring_tests() {
	awk -F '[ (]' '
		/^func Test/ { test = $2; tier = "unit"; measures = times = 0 }
		/^\t[a-z]*tier[.]Integration[(]/ { tier = "integration" }
		/^\t[a-z]*tier[.]Long[(]/ { tier = "long" }
		/[^[:alnum:]]measure[.][A-Z]/ { measures = 1 }
		/time[.]Since[(]/ { times = 1 }
		/^}/ || /^func .*}$/ {
			if (test && (measures || times && tier == "unit" && FILENAME !~ /^.\/simtest\//)) print test, tier
			test = ""
		}' "$1"/*_test.go
}

# repeat DIRECTORY TEST TIER runs a test of the compiled package until it fails.
repeat() {
	local run began=$SECONDS
	for ((run = 0; run < runs; run++)); do
		local -x GOMAXPROCS=${processors[run % ${#processors[@]}]}
		if ! BSMTPD_TEST_TIER=$3 env -C "$1" "$work/test" -test.run="^$2\$" -test.timeout=10m &>"$work/output" </dev/null; then
			cat "$work/output"
			echo "FAILED  $1 $2, in run $((run + 1)) with GOMAXPROCS=$GOMAXPROCS"
			return 1
		fi
	done
	echo "ok      $1 $2 ($((SECONDS - began)) s)"
}

directories=$("$go" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}' "${@:-./...}") || exit 1
passed=0 failed=0
while read -r directory; do
	[ -n "$directory" ] || continue
	directory=.${directory#"$PWD"}
	tests=$(measuring_tests "$directory")
	[ -n "$tests" ] || continue
	"$go" test -c -vet=off -o "$work/test" "$directory" </dev/null || exit 1
	while read -r test tier; do
		if repeat "$directory" "$test" "$tier"; then passed=$((passed + 1)); else failed=$((failed + 1)); fi
	done <<<"$tests"
done <<<"$directories"
if [ $((passed + failed)) = 0 ]; then
	echo "no test in ${*:-./...} measures anything; see \"Machine independence\" in CONTRIBUTING.md" >&2
	exit 1
fi
echo "$passed passed, $failed failed"
[ $failed = 0 ]
