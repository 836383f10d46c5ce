#!/usr/bin/env bash
# Runs one test tier: test.sh unit|integration|long. CONTRIBUTING.md describes the tiers. Call it
# through make, which sets the build configuration.
#
# The last lines list what was skipped and what failed, then "N passed, N failed, N skipped".
# TEST_FLAGS adds flags for go test.
set -uo pipefail
cd "$(dirname "$0")/../.."
tier=${1:-}
case $tier in
unit | integration | long) ;;
*) echo "usage: test.sh unit|integration|long" >&2 && exit 2 ;;
esac

go=${GO:-go}
if ! command -v "$go" >/dev/null; then
	echo "$go is not in PATH; under sudo, try: sudo env PATH=\"\$PATH\" make ..." >&2
	exit 1
fi
work=$(mktemp -d)
chmod 711 "$work" # some tests run the program as another user
trap 'rm -rf "$work"' EXIT
steps=$work/steps
: >"$steps"
cores=$(getconf _NPROCESSORS_ONLN)

export BSMTPD_TEST_TIER=$tier BSMTPD_TEST_PROGRAM=$work/bsmtpd
export GOFLAGS="${GOFLAGS:-} -buildvcs=false" # Git refuses to describe another user's checkout
export PATH=$PATH:/usr/sbin:/sbin # where Debian installs daemons
if [ "$tier" = long ]; then
	shuffle=on timeout=6h
else
	# Fixed seeds make a run repeatable. The timeout only ends tests that hang.
	shuffle=1 timeout=30m
	export RAPID_SEED=${RAPID_SEED:-1}
fi

section() { printf '\n== %s (after %d s)\n' "$1" "$SECONDS"; }

# step NAME COMMAND... runs a command and counts it as one test.
step() {
	local name=$1 result=ok
	shift
	section "$name"
	"$@" || result=failed
	echo "$result $name" >>"$steps"
}

# go_test ARGUMENT... prints the results as JSON. Many tests mostly wait, so more of them run at
# once than there are cores.
go_test() {
	# shellcheck disable=SC2086 # TEST_FLAGS is a list of words
	"$go" test -json -count=1 -vet=off -shuffle=$shuffle -timeout=$timeout -p $((2 * cores)) -parallel $((4 * cores)) \
		${TEST_FLAGS:-} "$@" </dev/null || echo "failed go test (exit status $?)" >>"$steps"
}

# race_test runs go_test with the race detector, which needs cgo.
race_test() {
	if echo '#include <stdlib.h>' | cc -x c -fsyntax-only - 2>/dev/null; then
		CGO_ENABLED=1 go_test -race "$@"
	else
		echo "out the race detector: it needs a C compiler" >>"$steps"
		go_test "$@"
	fi
}

run_tests() {
	# Most tests below test/ run the server in another process, which the race detector does not see.
	local packages system
	read -rd '' -a packages < <("$go" list ./... | grep -v '^bsmtpd/test/')
	read -rd '' -a system < <("$go" list ./test/... | grep -vE '^bsmtpd/test/(soak|interop)$')
	local raced=("${packages[@]}" ./test/harness ./test/radius)
	# Package tests and the linker run faster with fewer garbage collections. The system tests keep the
	# default, because the servers that they start would inherit the setting.
	local gc=400
	case $tier in
	unit)
		section "package tests"
		GOGC=$gc go_test ./...
		;;
	integration)
		section "system tests and simulations"
		go_test ./test/... ./simtest/...
		section "package tests with the race detector"
		GOGC=$gc race_test "${raced[@]}"
		;;
	long)
		# Real peers time out if other tests take their CPU time.
		section "real peers"
		go_test ./test/interop
		section "package tests with the race detector"
		GOGC=$gc race_test "${raced[@]}"
		section "real peers with the race detector"
		GOGC=$gc race_test ./test/interop
		section "system tests"
		go_test "${system[@]}"
		section "soak test"
		go_test ./test/soak
		section "package tests and simulations"
		go_test "${packages[@]}"
		;;
	esac
}

# build_program builds the program for the tests below test/. The unit tier uses the configuration of
# the tests, which saves a second compilation. The other tiers test what "make" builds.
build_program() (
	[ "$tier" = unit ] || unset CGO_ENABLED
	make -s build BIN="$BSMTPD_TEST_PROGRAM"
)

if [ "$tier" != unit ]; then
	section "installing peers"
	test/scripts/peers.sh "$steps"
fi
if [ "$tier" = integration ]; then
	step lint test/scripts/lint.sh
fi

section "building the program"
if ! build_program || ! "$go" build -o "$work/" ./test/scripts/summary; then
	echo "0 passed, 1 failed, 0 skipped"
	exit 1
fi
if [ "$tier" = long ]; then
	FUZZ_SECONDS=${FUZZ_SECONDS:-5} step fuzzing test/scripts/fuzz.sh "$steps"
fi
run_tests | "$work/summary" read "$work/tests"

if [ "$tier" = long ]; then
	DAYS=0.25 SEEDS=200 step "200 single-node simulations" test/scripts/sim.sh
	DAYS=0.06 SEEDS=30 TEST=TestClusterWorld step "30 cluster simulations" test/scripts/sim.sh
fi

section summary
"$work/summary" total "$work/tests" "$steps"
