#!/usr/bin/env bash
# Delivers the generated backlogs of test/scenario with this tree, the previous release and Postfix, and prints their
# figures side by side. SEEDS: number of seeds (600); POSTFIX_SEEDS: how many of them Postfix gets too (20), which needs
# root unless it is 0. Postfix runs in real time, so its table covers one call to servers whose failures do not end.
set -euo pipefail
cd "$(dirname "$0")/../.."

release=1.2.0 commit=cef093c9
seeds=${SEEDS:-600} postfix_seeds=${POSTFIX_SEEDS:-20} go=${GO:-go}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

mkdir "$work/tree"
git archive "$commit" | tar -x -C "$work/tree"
rm -r "$work/tree/test/scenario"
cp -r test/scenario "$work/tree/test"
cp delivery/scenario_test.go "$work/tree/delivery"
"$go" -C "$work/tree" mod edit -go "$("$go" list -m -f '{{.GoVersion}}')" # the copied files may use newer syntax
"$go" test -C "$work/tree" -c -o "$work/$release" ./delivery
"$go" test -c -o "$work/current" ./delivery

# "deliverable" bounces break the rule; "excused" ones are of deliverable mail that a working server rejected throughout
# its waiting time. "net bytes" omits the second transfer of mail that rightly bounces. Both are per byte delivered.
format='%-8s %10s %11s %8s %12s %8s %21s %11s %10s %13s\n'

heading() {
	printf "\n%s\n$format" "$1" '' delivered duplicates bounced deliverable excused 'mean wait, good mail' 'bytes sent' \
		'net bytes' 'failed seeds'
}

# row NAME adds up the figures in the last test log.
row() {
	if grep -qE '^panic:|^fatal error:' "$work/log" || ! grep -q ' figures: ' "$work/log"; then
		tail -n 50 "$work/log" >&2
		exit 1
	fi
	awk -v name="$1" -v format="$format" '
		/ figures: / { for (i = 3; i <= NF; i++) { split($i, field, "="); sum[field[1]] += field[2] } }
		/--- FAIL: .*seed=/ { failed++ }
		END {
			wait = sum["good"] ? sprintf("%.1f s", sum["wait"] / sum["good"]) : "-"
			bytes = sum["useful"] ? sprintf("%.2f", sum["sent"] / sum["useful"]) : "-"
			net = sum["useful"] ? sprintf("%.2f", (sum["sent"] - sum["confirming"]) / sum["useful"]) : "-"
			printf format, name, sum["delivered"], sum["duplicates"], sum["bounced"], sum["wrong"], sum["excused"],
				wait, bytes, net, failed ? failed : "-"
		}' "$work/log"
}

# simulate FLAGS runs both builds in this tree's directory, so that they draw from the same sample replies.
simulate() {
	for build in current "$release"; do
		(cd delivery && "$work/$build" -test.run 'TestGeneratedBacklogs$' -test.v -test.timeout 1h "$@") >"$work/log" 2>&1 || true
		row "$build"
	done
}

heading "$seeds seeds, six hours to eight days"
simulate -scenarios "$seeds"
if ((postfix_seeds > 0)); then
	heading "$postfix_seeds seeds, the first four minutes"
	simulate -scenarios "$postfix_seeds" -scenario-stopped
	if ! BSMTPD_TEST_TIER=long "$go" test ./test/interop -count=1 -v -run 'TestPostfixBacklogFigures$' \
		-seed 1 -scenarios "$postfix_seeds" >"$work/log" 2>&1; then
		cat "$work/log" >&2
		exit 1
	fi
	row Postfix
fi
