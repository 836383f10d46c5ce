#!/usr/bin/env bash
# Runs one test tier, or one stage of the long tier: test.sh unit|integration|long STAGE. CONTRIBUTING.md
# describes the tiers. Call it through make, which sets the build configuration.
#
# The last lines list what was skipped and what failed, then "N passed, N failed, N skipped".
# TEST_FLAGS adds flags for go test. If CI is set, no result comes from the test cache. If BEFORE_INTEGRATION is set,
# the unit tier omits the tests that the integration tier repeats.
set -uo pipefail
cd "$(dirname "$0")/../.."
tier=${1:-} stage=${2:-}
# The budget is in seconds, for two cores and a warm build cache. Exceeding it is not a failure.
case $tier in
unit) budget=240 ;;
integration) budget=960 ;;
long) budget= ;; # see long.sh
*) echo "usage: test.sh unit|integration|long STAGE" >&2 && exit 2 ;;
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
export BSMTPD_TEST_RUN=$work # see tier.NoCache
export GOFLAGS="${GOFLAGS:-} -buildvcs=false" # Git refuses to describe another user's checkout
export PATH=$PATH:/usr/sbin:/sbin # where Debian installs daemons
# The timeout only ends tests that hang. -count and -shuffle disable the test cache, which does not see RAPID_SEED.
if [ "$tier" = long ]; then
	run_flags=(-timeout=$((2 * ${BSMTPD_TEST_SCALE:-1}))h -count=1 -shuffle=on)
else
	run_flags=(-timeout=30m)
	if [ "$tier" != unit ] || [ -n "${CI:-}${RAPID_SEED:-}" ]; then
		run_flags+=(-count=1 -shuffle=1)
	fi
	export RAPID_SEED=${RAPID_SEED:-1} # fixed seeds make a run repeatable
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

# Package tests run faster with fewer garbage collections. The system tests keep the default, because
# the servers that they start would inherit the setting.
gc=400
niceness=0
skips_race='NoRace|LongUnderRace' # functions of package tier

# run_go COMMAND ARGUMENT... runs the go command with the Makefile's settings for the compiler and the linker.
run_go() { nice -n $niceness "$go" "$1" -toolexec "env ${TOOL_ENV:-}" "${@:2}"; }

# go_test ARGUMENT... prints the results as JSON. Many tests mostly wait, so more of them run at
# once than there are cores. Packages start in the order of the arguments.
go_test() {
	# shellcheck disable=SC2086 # TEST_FLAGS is a list of words
	run_go test -json -vet=off "${run_flags[@]}" \
		-p $((2 * cores)) -parallel $((4 * cores)) ${TEST_FLAGS:-} "$@" </dev/null ||
		echo "failed go test (exit status $?)" >>"$steps"
}

# race_test runs go_test with the race detector, which needs cgo.
race_test() {
	# By default, the detector maps new shadow memory for each large allocation.
	local -x GORACE="clear_shadow_mmap_threshold=$((64 << 20)) ${GORACE:-}"
	if echo '#include <stdlib.h>' | cc -x c -fsyntax-only - 2>/dev/null; then
		CGO_ENABLED=1 GOGC=$gc go_test -race "$@"
	else
		echo "out the race detector: it needs a C compiler" >>"$steps"
		GOGC=$gc go_test "$@"
	fi
}

# contains REGEXP PACKAGE reports whether the code or the tests of a package contain a match.
contains() { grep -qE "$1" "$2"/*.go; }

# except REGEXP PACKAGE... prints the packages whose names do not match.
except() { printf '%s\n' "${@:2}" | grep -vE "$1"; }

# list_tests PACKAGE... prints a line for each test: its package, its name, and the functions of package tier that
# it calls unconditionally, as in "./cluster TestSalvage Integration NoRace". The word Reduced marks a test that checks
# less under the race detector, because it or one of its helpers uses tier.Race or package test/measure.
list_tests() {
	local package
	for package; do
		awk -F '[][ .(]' -v package="$package" '
			/^func / { name = $2; calls[name] = "" }
			/^func (Test|Fuzz|Example)/ && name != "TestMain" { tests[++count] = name }
			/^\t[a-z]*tier[.]/ { calls[name] = calls[name] " " $2 }
			/tier[.]Race|[^[:alnum:]]measure[.][A-Z]/ { reduced[name] }
			{ body[name] = body[name] " " $0 }
			END {
				for (i = 1; i <= count; i++) {
					mark = tests[i] in reduced ? " Reduced" : ""
					for (helper in reduced) if (helper != "" && index(body[tests[i]], helper "(")) mark = " Reduced"
					print package, tests[i] calls[tests[i]] mark
				}
			}' "$package"/*_test.go
	done
}

# packages_of prints the packages of the tests on its input, each once.
packages_of() { awk '!seen[$1]++ { print $1 }'; }

# in_tier PACKAGE... prints the packages that have a test in this tier, so that no other test binary is linked.
in_tier() {
	list_tests "$@" | case $tier in
	unit) grep -vwE 'Integration|Long' ;;
	integration) grep -vw Long ;;
	long) cat ;;
	esac | packages_of
}

# prepare installs the peers and builds the program for the tests below test/. The unit tier uses the
# configuration of the tests, which saves a second compilation. The other tiers use cgo, as packages do.
prepare() (
	if [ "$tier" != unit ]; then
		section "installing peers"
		test/scripts/peers.sh "$steps"
		unset CGO_ENABLED
	fi
	section "building the program"
	run_go build -o "$BSMTPD_TEST_PROGRAM" ./cmd/bsmtpd && return
	echo "failed building the program" >>"$steps"
	return 1
)

# tests_without_race runs the tests on its input that the race detector skips or reduces, and no others.
tests_without_race() {
	local tests names
	tests=$(grep -wE "$skips_race|Reduced") || return 0
	names=$(cut -d ' ' -f 2 <<<"$tests" | paste -sd '|' -)
	# shellcheck disable=SC2046 # package names have no spaces
	GOGC=$gc TEST_FLAGS="-run ^($names)\$ ${TEST_FLAGS:-}" go_test $(packages_of <<<"$tests")
}

# divide_packages sets three lists that do not overlap. The integration tier runs the packages in concurrent with the race
# detector, and those in tiered without it. It omits those in unit_only, whose tests do not depend on the tier.
divide_packages() {
	# The race detector can find nothing in a package without a sign of concurrency or unsafe memory access.
	local signs='^\s*go \S|\bchan\b|AfterFunc|"(sync.*|.*/x/sync/.*|testing/synctest|net/http/httptest|unsafe)"$'
	local package
	concurrent=() tiered=() unit_only=()
	for package in "${all[@]}"; do
		if [[ " ${raced[*]} " == *" $package "* ]] && contains "$signs" "$package"; then
			concurrent+=("$package")
		elif [[ $package == ./test/* ]] || contains 'tier\.(Integration|Pick|Seeds)' "$package"; then
			tiered+=("$package")
		else
			unit_only+=("$package")
		fi
	done
}

# unit_tests runs the unit tier, or only those of its tests that the integration tier does not run.
unit_tests() {
	prepare || return
	section "package tests"
	if [ -z "${BEFORE_INTEGRATION:-}" ]; then
		GOGC=$gc go_test "${all[@]}"
		return
	fi
	divide_packages
	GOGC=$gc go_test "${unit_only[@]}"
	section "package tests without the race detector"
	# shellcheck disable=SC2046 # package names have no spaces
	list_tests $(except '^./simtest$' "${concurrent[@]}") | grep -vwE 'Integration|Long' | tests_without_race
}

# idle_work PACKAGE... does the work that needs only CPU time, at the lowest priority: the simulations,
# compiling the packages for race_test, and lint.
idle_work() {
	local niceness=19
	section simulations
	# The timeout includes the wait for all other tests, which have priority.
	list_tests ./simtest | TEST_FLAGS="-timeout=1h ${TEST_FLAGS:-}" gc=100 tests_without_race
	go_test -timeout=1h ./simtest/machine
	# race_test reports any error.
	CGO_ENABLED=1 run_go list -export -test -race "$@" &>/dev/null
	step lint nice -n $niceness test/scripts/lint.sh
}

integration_tests() {
	local with_race
	divide_packages
	read -rd '' -a with_race < <(list_tests "${concurrent[@]}" | grep -vwE "Long|$skips_race" | packages_of)
	# Many tests mostly wait. A pipeline runs both sides at once, and Ctrl-C reaches both.
	# shellcheck disable=SC2046 # package names have no spaces
	idle_work "${with_race[@]}" &>"$work/idle" | {
		prepare || exit
		section "system tests"
		go_test $(except '^./simtest/machine$' "${tiered[@]}")
		section "package tests without the race detector"
		list_tests $(except '^./simtest$' "${concurrent[@]}") | grep -w Integration | tests_without_race
		section "package tests with the race detector"
		race_test "${with_race[@]}"
	}
	cat "$work/idle"
}

# long_stage runs one stage of the long tier. long.sh has the list.
long_stage() {
	local scale=${BSMTPD_TEST_SCALE:-1}
	# shellcheck disable=SC2046 # package names have no spaces
	case $stage in
	portable) test/scripts/portable.sh "$steps" || echo "failed the stage portable" >>"$steps" ;;
	packages) prepare && GOGC=$gc go_test $(except '^./simtest' "${packages[@]}") ;;
	scenarios) go_test ./simtest/... ;;
	simulations)
		export FROM=${FROM:-$((RANDOM * 32768 + RANDOM + 1))}
		DAYS=0.25 SEEDS=$((40 * scale)) step "single-node simulations" test/scripts/sim.sh
		DAYS=0.06 SEEDS=$((10 * scale)) TEST=TestClusterWorld step "cluster simulations" test/scripts/sim.sh
		;;
	race) prepare && race_test "${raced[@]}" ;;
	fuzz) FUZZ_SECONDS=${FUZZ_SECONDS:-$((3 * scale))} step fuzzing test/scripts/fuzz.sh "$steps" ;;
	peers) prepare && go_test ./test/interop && BSMTPD_TEST_TIER=integration race_test ./test/interop ;;
	system) prepare && go_test $(except '^./test/(interop|install|soak)$' "${system[@]}") ;;
	install | soak) prepare && go_test "./test/$stage" ;;
	*) echo "failed unknown stage \"$stage\"" >>"$steps" ;;
	esac
}

# print_time prints the duration of the run beside its budget.
print_time() {
	times >"$work/times" # the second line has the user and system time of all child processes, as in 1m2.5s
	local cpu
	cpu=$(awk -F '[ms]' 'NR == 2 { printf "%d", 60 * ($1 + $3) + $2 + $4 }' "$work/times")
	echo "time: $SECONDS s, with $cpu s of CPU time${budget:+ (budget: $budget s on two cores, with everything compiled)}"
}

if ! "$go" build -o "$work/" ./test/scripts/summary ||
	! tested=$("$go" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | sed 's/^bsmtpd/./'); then
	echo "0 passed, 1 failed, 0 skipped"
	exit 1
fi
# The slowest packages start first, so that no core is idle at the end.
slowest=(./cluster ./simtest ./delivery ./api ./portal ./cmd/bsmtpd ./test/browser ./test/interop ./test/upgrade)
# shellcheck disable=SC2086 # package names have no spaces
read -rd '' -a all < <(in_tier "${slowest[@]}" $tested)
read -rd '' -a packages < <(except '^./test/' "${all[@]}")
read -rd '' -a system < <(printf '%s\n' "${all[@]}" | grep '^./test/')
# Most tests below test/ run the server in another process, which the race detector does not see.
raced=("${packages[@]}" ./test/harness ./test/radius)

case $tier in
unit) unit_tests ;;
integration) integration_tests ;;
long) long_stage ;;
esac | "$work/summary" read "$work/tests"

section summary
print_time
"$work/summary" total "$work/tests" "$steps"
