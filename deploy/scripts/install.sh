#!/usr/bin/env bash
# Installs or removes bsmtpd under DESTDIR and PREFIX. Used by "make install", "make uninstall"
# and "make deb".
#
#   install.sh install|uninstall
#   PROGRAM     prebuilt binary (default: bin/packaged/bsmtpd, rebuilt if outdated)
#   PREFIX      installation prefix (default: /usr/local)
#   SYSCONFDIR  configuration root (default: /etc, or PREFIX/etc for a custom prefix)
#   DESTDIR     staging directory; only copies files, without creating the user
set -euo pipefail
cd "$(dirname "$0")/../.."

prefix=${PREFIX:-/usr/local}
case $prefix in
/usr | /usr/local) etc=${SYSCONFDIR:-/etc} ;;
*) etc=${SYSCONFDIR:-$prefix/etc} ;;
esac
to=${DESTDIR:-}$prefix
config=${DESTDIR:-}$etc/bsmtpd
zsh=$to/share/zsh/site-functions
[ "$prefix" = /usr ] && zsh=$to/share/zsh/vendor-completions

newer() { find . -type f -newer "$1" -not -path './.*' -not -path './bin/*' -not -path './data/*' -not -path './cluster-data/*' -not -name '*_test.go' -not -name '*.md' -print -quit; }

find_program() {
	program=$PWD/bin/packaged/bsmtpd
	if [ -n "${PROGRAM:-}" ]; then
		program=$(realpath "$PROGRAM")
		return
	fi
	local why=
	if [ ! -x "$program" ]; then
		why="does not exist"
	elif [ -n "$(newer "$program")" ]; then
		why="is older than $(newer "$program")"
	fi
	[ -n "$why" ] || return 0
	# Under sudo there is often no go on the path.
	if ! command -v "${GO:-go}" >/dev/null; then
		if [ -x bin/bsmtpd ] && [ -z "$(newer bin/bsmtpd)" ]; then
			echo "installing the development build bin/bsmtpd, which cannot look up LDAP or sssd users; for a complete and optimized one, run \"make packaged\" first" >&2
			program=$PWD/bin/bsmtpd
			return
		fi
		echo "$program $why, and ${GO:-go} is not in PATH; run \"make packaged\" first, as a user with Go installed" >&2
		exit 1
	fi
	make --no-print-directory packaged
}

put() { install -D -m "$1" "$2" "$3"; } # put MODE FILE WHERE

install_files() {
	find_program
	texts=$(mktemp -d)
	trap 'rm -rf "$texts"' EXIT
	"$program" texts "$texts"
	put 755 "$program" "$to/bin/bsmtpd"
	sed "s|/usr/bin/bsmtpd|$prefix/bin/bsmtpd|; s|/etc/bsmtpd/|$etc/bsmtpd/|; s|/usr/share/doc|$prefix/share/doc|" deploy/bsmtpd.service >"$texts/unit"
	put 644 "$texts/unit" "$to/lib/systemd/system/bsmtpd.service"
	put 644 deploy/bsmtpd.socket "$to/lib/systemd/system/bsmtpd.socket"
	put 644 "$texts/bsmtpd.bash" "$to/share/bash-completion/completions/bsmtpd"
	put 644 "$texts/_bsmtpd" "$zsh/_bsmtpd"
	put 644 "$texts/bsmtpd.fish" "$to/share/fish/vendor_completions.d/bsmtpd.fish"
	gzip -9n "$texts"/*.1
	install -D -m 644 -t "$to/share/man/man1" "$texts"/*.1.gz
	# The manual keeps the layout of the source tree, so that its relative links work.
	find README.md CHANGELOG.md CONTRIBUTING.md test/README.md doc deploy -type f -not -name '*.go' -not -name '*.pgo' -not -path 'deploy/debian/*' -not -path 'deploy/scripts/*' | while read -r text; do
		put 644 "$text" "$to/share/doc/bsmtpd/$text"
		# Operators' configurations may include these files from contrib/, so they are installed there too.
		case $text in deploy/freeradius/* | deploy/nftables/* | deploy/prometheus/*)
			put 644 "$text" "$to/share/doc/bsmtpd/contrib/${text#deploy/}" ;;
		esac
	done
	put 644 "$texts/bsmtpd.cdx.json" "$to/share/doc/bsmtpd/bsmtpd.cdx.json"
	put 644 "$texts/bsmtpd.yaml" "$to/share/doc/bsmtpd/bsmtpd.yaml"
	# Keep an existing configuration. The copy above lists any new settings.
	[ -e "$config/bsmtpd.yaml" ] || put 640 "$texts/bsmtpd.yaml" "$config/bsmtpd.yaml"
}

# account creates the service's user and home directory, like the package's postinst.
account() {
	if ! getent passwd bsmtpd >/dev/null; then
		useradd --system --user-group --no-create-home --home-dir /var/lib/bsmtpd --shell /usr/sbin/nologin bsmtpd
	fi
	[ -e /var/lib/bsmtpd ] || install -d -o bsmtpd -g bsmtpd -m 750 /var/lib/bsmtpd
	chgrp bsmtpd "$config" "$config/bsmtpd.yaml"
	chmod 750 "$config"
	if [ -d /run/systemd/system ]; then
		systemctl daemon-reload
	fi
}

case ${1:-} in
install)
	install_files
	if [ -n "${DESTDIR:-}" ]; then
		exit
	fi
	echo "installed $to/bin/bsmtpd; configuration: $config/bsmtpd.yaml"
	if [ "$(id -u)" = 0 ] && [ "$etc" = /etc ]; then
		account
		echo "to start the service: systemctl enable --now bsmtpd     (after an upgrade: systemctl restart bsmtpd)"
	fi
	;;
uninstall)
	rm -f "$to/bin/bsmtpd" "$to/lib/systemd/system/bsmtpd.service" "$to/lib/systemd/system/bsmtpd.socket" "$to/share/bash-completion/completions/bsmtpd" \
		"$zsh/_bsmtpd" "$to/share/fish/vendor_completions.d/bsmtpd.fish" "$to"/share/man/man1/bsmtpd.1.gz "$to"/share/man/man1/bsmtpd-*.1.gz
	rm -rf "$to/share/doc/bsmtpd"
	echo "uninstalled bsmtpd; kept the configuration in $config and the mail in /var/lib/bsmtpd"
	;;
*)
	echo "usage: install.sh install|uninstall" >&2
	exit 2
	;;
esac
