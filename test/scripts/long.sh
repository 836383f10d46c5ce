#!/usr/bin/env bash
# Runs the stages of the long tier, which is the release check. Call it through "make test-long".
#
# .cache/test-long holds each stage's log, and the commit on which it passed. An unfinished check continues with the
# stages that have not passed, even on a later commit. After a complete check, the next run starts a new one.
#
#   STAGES   runs these stages, even if they have passed; "none" only prints the record
#   SCALE    multiplies the number of seeds and the fuzzing time (1); a pass at a smaller scale does not count
#   RESTART  1 starts a new check
set -uo pipefail
cd "$(dirname "$0")/../.."

all_stages=(portable packages scenarios simulations race fuzz peers system install soak) # see long_stage in test.sh
budget_minutes=90
record=.cache/test-long
scale=${SCALE:-1}
chosen=${STAGES:-}
chosen=${chosen//,/ }

refuse() {
	echo "$1" >&2
	exit 2
}
[[ $scale =~ ^[1-9][0-9]{0,3}$ ]] || refuse "SCALE=$scale is not a whole number from 1 to 9999"
[[ ${RESTART:-0} == [01] ]] || refuse "RESTART=$RESTART is neither 0 nor 1"
if [ -n "${TEST_FLAGS:-}" ] || [[ " ${GOFLAGS:-}" =~ \ -(run|skip|short) ]]; then
	refuse "TEST_FLAGS or GOFLAGS could record part of a stage as passed; use go test with BSMTPD_TEST_TIER=long"
fi
for stage in $chosen; do
	[[ " none ${all_stages[*]} " == *" $stage "* ]] || refuse "unknown stage $stage; the stages are: ${all_stages[*]}"
done

# current_commit prints the commit, and marks uncommitted changes. Under sudo, the checkout belongs to another user.
current_commit() {
	local git=(git --no-optional-locks -c safe.directory="$PWD") commit
	commit=$("${git[@]}" rev-parse --short=8 HEAD 2>/dev/null) || commit=unknown
	[ -z "$("${git[@]}" status --porcelain 2>/dev/null)" ] || commit+=-modified
	echo "$commit"
}

# pending prints the stages that have not passed at this scale.
pending() {
	local stage result at_scale
	for stage in "${all_stages[@]}"; do
		result=
		[ ! -e "$record/$stage" ] || read -r result at_scale _ <"$record/$stage"
		if [ "$result" != passed ] || [ "$at_scale" -lt "$scale" ]; then echo "$stage"; fi
	done
}

# run_stage STAGE runs a stage, and records "RESULT SCALE SECONDS COMMIT DATE OMISSIONS".
run_stage() {
	local stage=$1 began=$SECONDS result=passed commit omissions
	commit=$(current_commit)
	rm -f "$record/$stage"
	printf '\n==== stage %s\n' "$stage"
	BSMTPD_TEST_SCALE=$scale test/scripts/test.sh long "$stage" 2>&1 | tee "$record/$stage.log" || result=FAILED
	omissions=$(grep '^left out: ' "$record/$stage.log" | sort -u | grep -vcx 'left out: nothing')
	echo "$result $scale $((SECONDS - began)) $commit $(date +%F) $omissions" >"$record/$stage"
	[ $result = passed ]
}

print_record() {
	local format='%-12s %-8s %5s %7s %8s  %-10s  %s\n' total=0 left_out=0 older=0
	local stage result at_scale seconds commit day omissions current
	current=$(current_commit)
	printf "\n$format" STAGE RESULT SCALE SECONDS "LEFT OUT" DATE COMMIT
	for stage in "${all_stages[@]}"; do
		if [ -s "$record/$stage" ]; then
			read -r result at_scale seconds commit day omissions <"$record/$stage"
			printf "$format" "$stage" "$result" "$at_scale" "$seconds" "$omissions" "$day" "$commit"
			total=$((total + seconds))
			left_out=$((left_out + omissions))
			[ "$commit" = "$current" ] || older=$((older + 1))
		else
			printf '%-12s not run\n' "$stage"
		fi
	done
	echo "time: $((total / 60)) minutes (budget: $budget_minutes on two cores, at scale 1)"
	echo "The current commit is $current. The logs are in $record."
	[ $older = 0 ] || echo "$older stages ran on another commit; RESTART=1 runs all of them again."
	if [ -n "$(pending)" ]; then
		echo "The check is incomplete at scale $scale. \"make test-long SCALE=$scale\" continues with:" $(pending)
	elif [ $left_out -gt 0 ]; then
		echo "No stage has failed, but $left_out tests or programs were left out; see: grep '^left out' $record/*.log"
	else
		echo "All stages have passed."
	fi
}

if [ "${RESTART:-0}" != 0 ] || [ -z "$chosen$(pending)" ]; then
	if [ -d "$record" ]; then
		echo "Starting a new check. The previous record is now in $record.previous."
		rm -rf "$record.previous" && mv "$record" "$record.previous" || exit 1
	fi
fi
mkdir -p "$record" || exit 1
trap 'print_record; exit 130' INT TERM
status=0
for stage in ${chosen:-$(pending)}; do
	[ "$stage" = none ] || run_stage "$stage" || status=1
done
print_record
exit $status
