#!/usr/bin/env bash
# Everything that is checked, in one run: peers, lint, all tests (with -race where goroutines
# meet), simulated worlds, and every fuzz target for a moment. The last lines say what ran and
# what was left out; the very last is "N passed, N failed, N skipped". TEST_FLAGS are
# handed to go test; TEST_PACKAGES are the packages to test, if not all.
set -uo pipefail
cd "$(dirname "$0")/../.."

work=$(mktemp -d)
worlds=
trap '[ -z "$worlds" ] || kill -- -"$worlds" 2>/dev/null; rm -rf "$work"' EXIT
steps=$work/steps
: >"$steps"
began=$SECONDS
part() { printf '\n== %s (after %d s)\n' "$1" $((SECONDS - began)); }

part "what the tests talk to"
test/scripts/peers.sh "$steps"
# Debian's daemons live in sbin, which is not on everybody's path.
export PATH=$PATH:/usr/sbin:/sbin
export BSMTPD_TEST_EXIM=$PWD/.cache/exim/usr/sbin/exim4

part "lint"
test/scripts/lint.sh "$steps"

part "tests"
race=-race
if ! echo '#include <stdlib.h>' | cc -x c -fsyntax-only - 2>/dev/null; then
	race=
fi
export BSMTPD_TEST_PROGRAM=$work/bsmtpd # see test/harness
export SIMTEST=$work/simtest            # see sim.sh
if ! go build -o "$work/" ./test/scripts/summary ./cmd/bsmtpd || ! go test -vet=off -c -o "$SIMTEST" ./simtest; then
	echo "0 passed, 1 failed, 0 skipped"
	exit 1
fi

# The race detector makes a simulated day ten times as dear; under it few worlds live. The
# others take what the tests leave of the processor while they wait.
step() { # step NAME COMMAND…
	local name=$1 became=ok
	shift
	"$@" || became=failed
	echo "$became $name" >>"$work/lived"
}
set -m # a process group of its own, which ends with this script
{
	export GOGC=400 # a world is small, and makes much garbage
	DAYS=0.25 SEEDS=200 step "200 simulated worlds" nice -n 19 test/scripts/sim.sh
	TEST=TestClusterWorld DAYS=0.06 SEEDS=30 step "30 simulated clusters" nice -n 19 test/scripts/sim.sh
	cd simtest && step "simulated stories, planted bugs and a lost site" nice -n 19 "$SIMTEST" -test.skip 'World$' -test.timeout 80m
} >"$work/worlds" 2>&1 </dev/null &
worlds=$!
set +m

# The race detector makes a test ten to thirty times as dear, and finds nothing in a package that has no
# goroutine, lock or socket, in its tests neither. Nor in long stories of what servers' replies mean over weeks:
# shorter ones walk the same code with it.
stories='^Test(ManyServersThatFindOutTooLate|MailForMadeUpNamesEnds|MadeUpNamesDoNotFill|ALetterToAllTheStaff|ANewServer[A-Za-z]*ReturnsNo|WhatANewServerAtTheOld|NobodyIsReturnedForOthers|ForgedMailDoesNotStay|AMessageForThePostmasterSpeaks)'
raced=() serial=() told=()
# Those that take longest begin first.
long="./test/stress ./cluster ./test/upgrade ./test/install ./test/browser ./test/soak ./test/chaos ./test/interop ./delivery"
# shellcheck disable=SC2086 # these are several words
packages=$(go list -f '{{.Dir}}' ${TEST_PACKAGES:-$long ./...}) || echo "failed list the packages" >>"$steps"
while read -r dir; do
	if grep -qE '(^|[{;[:space:]])go [a-zA-Z][a-zA-Z.]*\(|\.Go\(|\.Parallel\(|synctest|"sync|"net"|"net/http|"bsmtpd/test/' "$dir"/*.go; then
		raced+=("$dir")
	else
		serial+=("$dir")
	fi
	if grep -qsE "^func ${stories#^}" "$dir"/*_test.go; then
		told+=("$dir")
	fi
done <<<"$packages"

# Many run the finished program and wait for it much of the time, so more than one for each core run beside
# each other. Vet was run above. The time limits are for tests that hang: a slow machine must not meet them.
tests() {
	# shellcheck disable=SC2086 # these are several words
	go test -vet=off -shuffle=on -timeout=80m -p $((2 * $(nproc))) -parallel $((3 * $(nproc))) -json ${TEST_FLAGS:-} "$@" </dev/null
}
{
	[ ${#raced[@]} = 0 ] || tests $race -skip "$stories" "${raced[@]}"
	[ ${#serial[@]} = 0 ] || tests -skip "$stories" "${serial[@]}"
	[ ${#told[@]} = 0 ] || tests -run "$stories" "${told[@]}"
} | "$work/summary" read "$work/tests"

part "simulated worlds, which began with the tests"
wait "$worlds"
worlds=
cat "$work/worlds"
cat "$work/lived" >>"$steps"

part "fuzz"
FUZZ_SECONDS=${FUZZ_SECONDS:-5} test/scripts/fuzz.sh "$steps"

part "summary"
"$work/summary" total "$work/tests" "$steps"
