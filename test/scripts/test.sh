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

# Compilers and package tests run faster with fewer garbage collections. The system tests keep the
# default, because the servers that they start would inherit the setting.
gc=400
niceness=0

# go_test ARGUMENT... prints the results as JSON. Many tests mostly wait, so more of them run at
# once than there are cores. Packages start in the order of the arguments.
go_test() {
	# shellcheck disable=SC2086 # TEST_FLAGS is a list of words
	nice -n $niceness "$go" test -json -count=1 -vet=off -shuffle=$shuffle -timeout=$timeout \
		-p $((2 * cores)) -parallel $((4 * cores)) ${TEST_FLAGS:-} "$@" </dev/null ||
		echo "failed go test (exit status $?)" >>"$steps"
}

# The race detector needs its own build of every package. That build omits debug information and
# pebble's C library for zstd, which the state store does not use. It does not optimize the API,
# which instantiates a large generic function for each endpoint.
race_flags=(-race -tags=pebblegozstd -gcflags=all=-dwarf=false '-gcflags=bsmtpd/api/...=-dwarf=false -N -l')

# race_test runs go_test with the race detector, which needs cgo.
race_test() {
	if echo '#include <stdlib.h>' | cc -x c -fsyntax-only - 2>/dev/null; then
		CGO_ENABLED=1 GOGC=$gc go_test "${race_flags[@]}" "$@"
	else
		echo "out the race detector: it needs a C compiler" >>"$steps"
		GOGC=$gc go_test "$@"
	fi
}

# race_packages PACKAGE... tests ./cluster alone, and then the other packages. Its Raft nodes run in real time,
# and lose their leader if other tests take their CPU time.
race_packages() {
	local others
	read -rd '' -a others < <(printf '%s\n' "$@" | grep -vxF ./cluster)
	section "package tests with the race detector"
	race_test ./cluster
	race_test "${others[@]}"
}

# matching REGEXP PACKAGE... prints the packages whose code or tests contain a match.
matching() {
	local regexp=$1 package
	shift
	for package; do
		if grep -qE "$regexp" "$package"/*.go; then echo "$package"; fi
	done
}

# prepare installs the peers and builds the program for the tests below test/. The unit tier uses the
# configuration of the tests, which saves a second compilation. The other tiers test what "make" builds.
prepare() (
	if [ "$tier" != unit ]; then
		section "installing peers"
		test/scripts/peers.sh "$steps"
		unset CGO_ENABLED
	fi
	section "building the program"
	GOGC=$gc make -s build BIN="$BSMTPD_TEST_PROGRAM" BUILD_FLAGS=-ldflags=-w && return
	echo "failed building the program" >>"$steps"
	return 1
)

# idle_work PACKAGE... does the work that needs only CPU time, at the lowest priority: lint, the
# simulations, and compiling the packages for race_test.
idle_work() {
	local niceness=19
	step lint nice -n $niceness test/scripts/lint.sh
	section simulations
	go_test ./simtest/...
	# race_test reports any error.
	CGO_ENABLED=1 GOGC=$gc nice -n $niceness "$go" list -export -test "${race_flags[@]}" "$@" &>/dev/null
}

integration_tests() {
	# The race detector can find nothing in a package without a sign of concurrency or unsafe memory
	# access. The unit tier has run its tests, except for those that depend on the tier.
	local signs='^\s*go \S|\bchan\b|AfterFunc|"(sync.*|.*/x/sync/.*|testing/synctest|net/http/httptest|unsafe)"$'
	local concurrent tiered
	read -rd '' -a concurrent < <(matching "$signs" "${raced[@]}")
	read -rd '' -a tiered < <(matching 'tier\.(Integration|Pick)' "${packages[@]}" |
		grep -vxF -f <(printf '%s\n' "${concurrent[@]}") | grep -v '^./simtest')
	# The system tests mostly wait. A pipeline runs both sides at once, and Ctrl-C reaches both.
	idle_work "${concurrent[@]}" &>"$work/idle" | {
		prepare && section "system tests" && go_test ./test/... "${tiered[@]}"
	}
	cat "$work/idle"
	race_packages "${concurrent[@]}"
}

long_tests() {
	FUZZ_SECONDS=${FUZZ_SECONDS:-5} step fuzzing test/scripts/fuzz.sh "$steps"
	# Real peers time out if other tests take their CPU time.
	section "real peers"
	go_test ./test/interop
	race_packages "${raced[@]}"
	section "real peers with the race detector"
	race_test ./test/interop
	section "system tests"
	go_test "${system[@]}"
	section "soak test"
	go_test ./test/soak
	section "package tests and simulations"
	go_test "${packages[@]}"
}

# The slowest packages start first, so that no core is idle at the end.
slowest=(./cluster ./simtest ./cmd/bsmtpd ./delivery ./simtest/machine ./api)
read -rd '' -a packages < <(
	printf '%s\n' "${slowest[@]}"
	"$go" list ./... | sed 's/^bsmtpd/./' | grep -v '^./test/' | grep -vxF -f <(printf '%s\n' "${slowest[@]}")
)
read -rd '' -a system < <("$go" list ./test/... | grep -vE '^bsmtpd/test/(soak|interop)$')
# Most tests below test/ run the server in another process, which the race detector does not see.
raced=("${packages[@]}" ./test/harness ./test/radius)

if ! "$go" build -o "$work/" ./test/scripts/summary; then
	echo "0 passed, 1 failed, 0 skipped"
	exit 1
fi
case $tier in
unit) prepare && section "package tests" && GOGC=$gc go_test "${slowest[@]}" ./... ;;
integration) integration_tests ;;
long) prepare && long_tests ;;
esac | "$work/summary" read "$work/tests"

if [ "$tier" = long ]; then
	DAYS=0.25 SEEDS=200 step "200 single-node simulations" test/scripts/sim.sh
	DAYS=0.06 SEEDS=30 TEST=TestClusterWorld step "30 cluster simulations" test/scripts/sim.sh
fi

section summary
"$work/summary" total "$work/tests" "$steps"
