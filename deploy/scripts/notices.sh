#!/usr/bin/env bash
# Prints the license notices of the libraries and data in a binary: notices.sh PROGRAM.
# Requires Go and the downloaded modules. Identical notices are printed once.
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

add "Go standard library" "$("$go" env GOROOT)"
"$go" version -m "$1" | awk '$1 == "dep" || $1 == "=>" { print $2 }' | sort -u >"$texts/modules"
xargs "$go" list -m -f '{{.Path}} {{.Dir}}' <"$texts/modules" | while read -r path dir; do
	[ -n "$dir" ] || { echo "module $path not found; run \"$go mod download\" first" >&2 && exit 1; }
	add "$path" "$dir"
done

for dir in filter/classifier/licenses/*; do
	add "$(basename "$dir") (training data of the spam classifier)" "$dir"
done

echo "bsmtpd includes third-party libraries and data. Their copyright and license notices follow."
for names in "$texts"/*.of; do
	printf '\n%s\n' "------------------------------------------------------------------------"
	sort -u "$names"
	echo
	tr -d '\r' <"${names%.of}"
done
printf '\n%s\n' "------------------------------------------------------------------------"
printf '%s\n\n' "The model of the built-in spam classifier is derived from this data."
sed -n '/^## Training data/,/^## /p' filter/classifier/base.md | grep '^|'
