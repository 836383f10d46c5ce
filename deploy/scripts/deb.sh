#!/usr/bin/env bash
# Builds a Debian package for this architecture ("make deb") and prints its path. Requires
# dpkg-deb, and Go unless PROGRAM names a prebuilt binary.
#
#   VERSION      package version, such as v1.2.3 (default: the binary's version)
#   MAINTAINER   "Name <address>" (default: the git user)
#   OUT          output directory (default: bin)
#   PGO          off builds without profile-guided optimization
#   CGO_ENABLED  0 builds a static program, for systems with an older C library than this one
set -euo pipefail
cd "$(dirname "$0")/../.."
command -v dpkg-deb >/dev/null || { echo "dpkg-deb not found; on non-Debian systems, run: make install" >&2 && exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
out=${OUT:-bin}

# The binary has no commit if git is missing or another user owns the repository.
git=false
if git rev-parse HEAD >/dev/null 2>&1; then
	git=true
	export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
fi
if [ -z "${PROGRAM:-}" ]; then
	# These flags leave the compiled packages of "make packaged" valid, so only the link is repeated.
	PROGRAM=$work/bsmtpd
	make -s packaged PACKAGED_BIN="$PROGRAM" BUILD_FLAGS="-buildvcs=$git -ldflags=-s"
fi
PROGRAM=$(realpath "$PROGRAM")
version=${VERSION:-$("$PROGRAM" --version | sed 's/.* //')}
# Commit hashes have no order, so put the commit time first: 2.0.0+20260131120000.3d279bb0c1d3.
[ -n "${VERSION:-}" ] || version=${version/+/+$(date -u ${SOURCE_DATE_EPOCH:+-d "@$SOURCE_DATE_EPOCH"} +%Y%m%d%H%M%S).}
# Debian marks prereleases with ~ and reserves - for the package revision.
version=$(sed 's/^v//; s/-/~/; s/-/./g' <<<"$version")

maintainer=${MAINTAINER:-$(git config user.name || true) <$(git config user.email || true)>}
case $maintainer in
" <"* | *"<>") maintainer="bsmtpd maintainers <postmaster@localhost>" ;;
esac

tree=$work/tree
PROGRAM=$PROGRAM PREFIX=/usr SYSCONFDIR=/etc DESTDIR=$tree deploy/scripts/install.sh install
if command -v "${GO:-go}" >/dev/null; then
	deploy/scripts/notices.sh "$PROGRAM" >"$tree/usr/share/doc/bsmtpd/copyright"
else
	echo "warning: Go not found, so the package lacks third-party license notices; do not distribute it" >&2
fi
mkdir "$tree/DEBIAN"
install -m 755 deploy/debian/postinst deploy/debian/prerm deploy/debian/postrm "$tree/DEBIAN"
# postinst creates the configuration. It cannot use the copy in /usr/share/doc, which minimal systems omit.
install -D -m 644 "$tree/etc/bsmtpd/bsmtpd.yaml" "$tree/usr/share/bsmtpd/bsmtpd.yaml"
rm "$tree/etc/bsmtpd/bsmtpd.yaml"
size=$(du -sk --exclude=DEBIAN "$tree" | cut -f1)
architecture=$(dpkg --print-architecture)
depends=adduser
if ldd "$PROGRAM" >/dev/null 2>&1; then # not a static program
	depends+=", libc6 (>= $(getconf GNU_LIBC_VERSION | cut -d ' ' -f 2))"
fi
sed "s/@DEPENDS@/$depends/; s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$size/; s/@MAINTAINER@/${maintainer//\//\\/}/" \
	deploy/debian/control >"$tree/DEBIAN/control"
(cd "$tree" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)

mkdir -p "$out"
[ -n "${OUT:-}" ] || rm -f "$out"/bsmtpd_*.deb # so that the glob matches only the new package
file=$out/bsmtpd_${version}_$architecture.deb
dpkg-deb --root-owner-group --build "$tree" "$file" >/dev/null
echo "$file"
