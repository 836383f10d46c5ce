#!/usr/bin/env bash
# Prints the notices that the program's libraries want to be handed on with it: notices.sh PROGRAM.
# It needs Go and the modules of these sources; equal texts stand once.
set -euo pipefail
cd "$(dirname "$0")/../.."
go=${GO:-go}
texts=$(mktemp -d)
trap 'rm -rf "$texts"' EXIT

add() { # add NAME FOLDER
	local file sum
	for file in "$2"/LICENSE* "$2"/LICENCE* "$2"/COPYING* "$2"/NOTICE* "$2"/PATENTS*; do
		[ -f "$file" ] || continue
		sum=$(sha256sum <"$file" | cut -c1-64)
		[ -e "$texts/$sum" ] || cp "$file" "$texts/$sum"
		echo "$1" >>"$texts/$sum.of"
	done
}

add "Go's own library" "$("$go" env GOROOT)"
"$go" version -m "$1" | awk '$1 == "dep" || $1 == "=>" { print $2 }' | sort -u >"$texts/modules"
xargs "$go" list -m -f '{{.Path}} {{.Dir}}' <"$texts/modules" | while read -r path dir; do
	[ -n "$dir" ] || { echo "the module $path is not here; run \"$go mod download\" first" >&2 && exit 1; }
	add "$path" "$dir"
done

echo "bsmtpd has libraries by others in it. This is what their authors ask to be told with them."
for names in "$texts"/*.of; do
	printf '\n%s\n' "------------------------------------------------------------------------"
	sort -u "$names"
	echo
	tr -d '\r' <"${names%.of}"
done
