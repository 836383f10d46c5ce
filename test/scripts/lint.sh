#!/usr/bin/env bash
# Format, vet and staticcheck. Each is run even if an earlier one fails.
set -uo pipefail
cd "$(dirname "$0")/../.."
status=0
# The analyzers run faster with fewer garbage collections.
export GOGC=${GOGC:-400} GOMEMLIMIT=${GOMEMLIMIT:-4GiB}

step() { # step NAME COMMAND…
	local name=$1 out
	shift
	if out=$("$@" 2>&1); then
		echo "ok      $name"
	else
		printf '%s\n' "$out"
		echo "FAILED  $name"
		status=1
	fi
}

# Check only project files, not build output in .cache.
format() {
	local files
	files=$(find . -name '*.go' -not -path './.cache/*' -not -path '*/testdata/*' -print0 | xargs -0 gofmt -l) || return 1
	[ -z "$files" ] || { echo "run gofmt -w on:" $files && return 1; }
}

step gofmt format
step vet "${GO:-go}" vet ./...
step staticcheck "${GO:-go}" tool staticcheck ./...
exit $status
