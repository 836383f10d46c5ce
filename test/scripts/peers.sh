#!/usr/bin/env bash
# Installs the test peers on Debian, as root: Postfix, Dovecot, Pebble (the ACME test server), swaks, FreeRADIUS, nft,
# Rspamd, clamd, OpenDKIM, slapd, fetchmail, getmail, mpop, unbound, Knot, PHP, Roundcube, Chromium, headless LibreOffice
# (a 104 MB download), archivers, debootstrap and a C compiler for the race detector. Exim and OpenSMTPD conflict with
# Postfix, so they are unpacked into .cache. Debian 12 has no S3 server and no mdBook, so micromamba installs MinIO and
# mdBook from conda-forge into .cache/minio and .cache/mdbook. No service is started.
#
# Never fails. Unavailable programs are reported in "left out: …" lines, which are also appended to the file given as
# an argument. Tests that need them are skipped.
set -uo pipefail
cd "$(dirname "$0")/../.."
steps=${1:-/dev/null}
root=$PWD
exim=$root/.cache/exim
opensmtpd=$root/.cache/opensmtpd
policy=/usr/sbin/policy-rc.d

# binary → package, and what is not tested without it
needs=(
	"cc gcc the race detector"
	"/usr/include/stdlib.h libc6-dev the race detector"
	"/usr/sbin/postfix postfix deliveries to and from a real Postfix"
	"/usr/sbin/smtp-source postfix load from smtp-source"
	"/usr/lib/dovecot/imap dovecot-imapd migration from a real Dovecot"
	"/usr/lib/dovecot/pop3 dovecot-pop3d migration from a real Dovecot"
	"/usr/lib/dovecot/lmtp dovecot-lmtpd LMTP deliveries to a real Dovecot"
	"sievec dovecot-sieve LMTP deliveries to a real Dovecot"
	"pebble-challtestsrv pebble certificates from an ACME test server"
	"slapd slapd recipient lists from a real LDAP server"
	"swaks swaks mail sent by swaks"
	"perl:Net::SSLeay libnet-ssleay-perl swaks through STARTTLS"
	"radclient freeradius-utils RADIUS events from radclient"
	"freeradius freeradius RADIUS events through FreeRADIUS"
	"nft nftables the open addresses in a firewall"
	"bogofilter bogofilter the classifier beside bogofilter"
	"/usr/lib/freeradius/rlm_rest.so freeradius-rest FreeRADIUS calling the HTTP hook"
	"rspamd rspamd the filter with a real Rspamd"
	"redis-server redis-server the filter with a real Rspamd"
	"clamd clamav-daemon the filter with a real clamd"
	"opendkim opendkim the filter with a real milter"
	"/usr/lib/libreoffice/program/libswlo.so libreoffice-writer-nogui macros that LibreOffice writes"
	"/usr/lib/libreoffice/program/libsclo.so libreoffice-calc-nogui macros that LibreOffice writes"
	"/usr/lib/libreoffice/share/registry/impress.xcd libreoffice-impress-nogui macros that LibreOffice writes"
	"7zz 7zip what 7-Zip packs"
	"zip zip what zip packs"
	"xz xz-utils what xz packs"
	"bzip2 bzip2 what bzip2 packs"
	"gcab gcab cabinets"
	"genisoimage genisoimage CD images"
	"srs srs SRS addresses beside the reference implementation"
	"fetchmail fetchmail ETRN and ATRN as fetchmail speaks them"
	"getmail getmail6 POP3 as getmail speaks it"
	"mpop mpop POP3 as mpop speaks it"
	"curl curl POP3 and IMAP as curl speaks them"
	"unbound unbound DANE with a resolver that validates"
	"knotd knot DANE with zones that are signed"
	"php php-cli mail sent by PHP"
	"/usr/share/doc/roundcube-sqlite3/copyright roundcube-sqlite3 Roundcube in a browser"
	"/var/lib/roundcube/plugins/markasjunk roundcube-plugins Roundcube in a browser"
	"dkimverify python3-dkim signatures beside another program"
	"chromium chromium the pages in a browser"
	"debootstrap debootstrap the Debian package, installed"
	"systemd-nspawn systemd-container the service unit under a running systemd"
)

has() {
	case $1 in
	/*) [ -e "$1" ] ;;
	perl:*) perl -M"${1#perl:}" -e 1 2>/dev/null ;;
	*) PATH=$PATH:/usr/sbin:/sbin command -v "$1" >/dev/null ;;
	esac
}

left_out() {
	echo "left out: $1"
	echo "out $1" >>"$steps"
}

missing() {
	for need in "${needs[@]}"; do
		read -r file package _ <<<"$need"
		has "$file" || echo "$package"
	done | sort -u
}

# Keep an existing service start policy.
made=
may_start_again() {
	if [ -n "$made" ]; then
		rm -f $policy
		made=
	fi
}

install() { # install PACKAGE…, with no service started
	if [ ! -e $policy ]; then
		made=yes
		printf '#!/bin/sh\nexit 101\n' >$policy && chmod 755 $policy
	fi
	echo "postfix postfix/main_mailer_type select No configuration" | debconf-set-selections 2>/dev/null
	echo "roundcube-core roundcube/dbconfig-install boolean false" | debconf-set-selections 2>/dev/null # the test has its own database
	apt-get install -y -q --no-install-recommends "$@" </dev/null >"$log" 2>&1
	local status=$?
	may_start_again
	if [ $status -ne 0 ]; then
		echo "apt-get install $* failed; its last lines:"
		tail -n 5 "$log"
	fi
	return $status
}

linked() { # linked BINARY: all its libraries are there
	local libraries
	libraries=$(ldd "$1" 2>/dev/null) && ! grep -q 'not found' <<<"$libraries"
}

unpack() { # unpack DIRECTORY BINARY PACKAGE…: the first package contains BINARY
	local target=$1 binary=$2 dir
	shift 2
	echo "unpacking $1 into ${target#"$root"/}"
	dir=$(mktemp -d)
	# apt's own user must be able to write here.
	chmod 755 "$dir"
	(
		cd "$dir" && apt-get download -q "$@" &&
			for deb in *.deb; do dpkg -x "$deb" tree || exit 1; done
	) >"$log" 2>&1
	if [ ! -x "$dir/tree/$binary" ]; then
		echo "apt-get download $1 failed; its last lines:"
		tail -n 5 "$log"
		rm -rf "$dir"
		return 1
	fi
	# The libraries have no conflicts, so install them as packages.
	if ! linked "$dir/tree/$binary"; then
		install $(apt-cache depends --important "$1" | sed -nE 's/^ *Depends: (lib[a-z0-9.+-]+)$/\1/p')
	fi
	mkdir -p "$root/.cache" && rm -rf "$target" && mv "$dir/tree" "$target"
	rm -rf "$dir"
}

add_user() { # add_user NAME HOME: a user that an unpacked package would create at installation
	getent passwd "$1" >/dev/null ||
		useradd --system --user-group --no-create-home --home-dir "$2" --shell /usr/sbin/nologin "$1"
}

# axe-core checks accessibility. It is a single file, used only by tests.
axe=$root/.cache/axe/axe.min.js
unpack_axe() {
	local dir
	dir=$(mktemp -d)
	(cd "$dir" && npm pack --silent axe-core@4.14.1 >/dev/null && tar xzf axe-core-*.tgz) >"$log" 2>&1 &&
		mkdir -p "$(dirname "$axe")" && mv "$dir/package/axe.min.js" "$axe"
	rm -rf "$dir"
}

from_conda() { # from_conda PROGRAM PACKAGE WHAT: installs .cache/PROGRAM/bin/PROGRAM, without which WHAT is not tested
	local prefix=$root/.cache/$1
	if [ ! -x "$prefix/bin/$1" ] && command -v micromamba >/dev/null; then
		echo "installing $2 into .cache/$1"
		rm -rf "$prefix" && mkdir -p "$root/.cache"
		if ! micromamba create -y -q -p "$prefix" --override-channels -c conda-forge "$2" </dev/null >"$log" 2>&1; then
			echo "micromamba create failed; its last lines:"
			tail -n 3 "$log"
		fi
	fi
	[ -x "$prefix/bin/$1" ] || left_out "$3: no .cache/$1/bin/$1 (conda-forge package $2, which needs micromamba in PATH)"
}

runs_exim() { [ -x "$exim/usr/sbin/exim4" ] && "$exim/usr/sbin/exim4" -C /dev/null -bV >/dev/null 2>&1; }
runs_opensmtpd() { linked "$opensmtpd/usr/sbin/smtpd" && getent passwd opensmtpd opensmtpq >/dev/null; }

log=$(mktemp)
trap 'rm -f "$log"; may_start_again' EXIT
trap 'exit 130' INT TERM
export DEBIAN_FRONTEND=noninteractive

if ! command -v apt-get >/dev/null; then
	echo "this is not Debian: nothing is installed"
elif [ "$(id -u)" != 0 ]; then
	echo "not root: nothing is installed"
else
	want=$(missing)
	if [ -n "$want" ] || ! runs_exim || ! runs_opensmtpd; then
		apt-get update -q >"$log" 2>&1 || tail -n 3 "$log"
	fi
	if [ -n "$want" ]; then
		echo "installing" $want
		# An unavailable package must not block the others.
		if ! install $want ca-certificates; then
			for package in $want; do install "$package"; done
		fi
	fi
	if ! runs_exim; then
		unpack "$exim" usr/sbin/exim4 exim4-daemon-light exim4-base && add_user Debian-exim /var/spool/exim4
	fi
	if ! runs_opensmtpd && unpack "$opensmtpd" usr/sbin/smtpd opensmtpd; then
		add_user opensmtpd /var/lib/opensmtpd/empty
		add_user opensmtpq /var/lib/opensmtpd/empty
	fi
fi

for need in "${needs[@]}"; do
	read -r file package what <<<"$need"
	has "$file" || left_out "$what: no $file here (Debian package $package)"
done
if [ ! -e "$axe" ] && command -v npm >/dev/null; then
	if ! unpack_axe; then
		echo "npm pack axe-core failed; its last lines:"
		tail -n 3 "$log"
	fi
fi
from_conda minio minio-server "a real S3 server"
from_conda mdbook mdbook=0.5 "the manual as a site"
[ -e "$axe" ] || left_out "whether everybody can use the pages: no .cache/axe/axe.min.js (npm package axe-core)"
runs_exim || left_out "deliveries to a real Exim: no .cache/exim/usr/sbin/exim4 (Debian package exim4-daemon-light, unpacked)"
runs_opensmtpd || left_out "deliveries to a real OpenSMTPD: no .cache/opensmtpd/usr/sbin/smtpd (Debian package opensmtpd, unpacked)"
exit 0
