#!/usr/bin/env bash
# Runs simulation seeds in one process per core, and reports the speed, faults and failed seeds. SEEDS: number of
# seeds (200); FROM: first seed (1); DAYS: average simulated days (1); TEST: TestWorld (one node) or TestClusterWorld
# (three or five nodes).
set -euo pipefail
cd "$(dirname "$0")/../.."

seeds=${SEEDS:-200} first=${FROM:-1} days=${DAYS:-1}
export TEST=${TEST:-TestWorld}
chunk=5 # seeds for each process
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"${GO:-go}" test -c -o "$work/simtest" ./simtest

one() {
	"$1/simtest" -test.run "$TEST\$" -test.v -test.timeout 80m -test.parallel 1 -days "$2" -from "$3" -worlds "$4" >"$1/$3.log" 2>&1 ||
		echo "seeds $3 and up: exit status $?" | tee -a "$1/failed"
}
export -f one
began=$(date +%s)
last=$((first + seeds - 1))
(
	cd simtest
	for ((s = first; s <= last; s += chunk)); do
		echo "$s $((s + chunk - 1 > last ? last - s + 1 : chunk))"
	done | xargs -P "$(nproc)" -L 1 bash -c 'one "$0" "$1" "$2" "$3"' "$work" "$days"
)
took=$(($(date +%s) - began))
cat "$work"/*.log | awk -v seeds="$seeds" -v took="$((took > 0 ? took : 1))" '
	/: seed [0-9]+, day / {
		completed++
		split($0, a, /, day |: [0-9]+ messages/); split(a[2], d, " "); split(d[2], h, ":")
		hours += d[1] * 24 + h[1] + h[2] / 60
	}
	/coverage: / {
		sub(/.*coverage: /, "")
		n = split($0, parts, "; ")
		for (i = 1; i <= n; i++) { split(parts[i], kv, "="); faults[kv[1]] += kv[2]; total += kv[2] }
	}
	END {
		printf "%d of %d simulations completed in %d s: %.0f a minute, %.1f simulated days each\n", completed, seeds, took, completed * 60 / took, (completed ? hours / 24 / completed : 0)
		printf "%d faults:\n", total
		for (f in faults) printf "%8d %s\n", faults[f], f | "sort -k2"
	}'
failed=$(grep -ho -- "--- FAIL: $TEST/[0-9]*" "$work"/*.log | grep -o '[0-9]*$' | sort -n | tr '\n' ' ' || true)
if grep -lE '^panic:|^fatal error:' "$work"/*.log >/dev/null; then
	grep -hE -A40 '^panic:|^fatal error:' "$work"/*.log
	failed="$failed(and a panic, see above)"
fi
if [ -z "$failed" ] && [ -e "$work/failed" ]; then # killed, for example
	failed=$(cat "$work/failed")
fi
if [ -n "$failed" ]; then
	echo "failed: $failed"
	grep -h 'invariant [0-9]\|unexpected log record\|does not start\|_test.go:[0-9]*: day' "$work"/*.log | head -20 || true
	# A seed does not always reproduce a failure, so print the end of the log now.
	grep -hA 150 'everything is healed' "$work"/*.log | cut -c 1-300 | head -300 || true
	echo "to reproduce: BSMTPD_TEST_TIER=${BSMTPD_TEST_TIER:-unit} go test ./simtest -run '$TEST\$' -seed N -days $days"
	exit 1
fi
