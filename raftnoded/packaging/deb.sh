#!/bin/sh
# Builds the Debian package from compiled programs. `make deb` runs it.
#
# usage: deb.sh PROGRAMS OUTPUT [DPKG-DEB-OPTION]...
set -eu
umask 022
programs=$1
output=$2
shift 2

here=$(dirname "$0")
licenses=$here/../..
version=$("$programs/raftctl" version -o plain)
date=$(date --rfc-email --date="@${SOURCE_DATE_EPOCH:-$(date +%s)}")
maintainer="${DEBFULLNAME:-raftnode authors} <${DEBEMAIL:-raftnode@packages.invalid}>"
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT
root=$work/root
documents=$root/usr/share/doc/raftnode

"$here/stage.sh" "$programs" "$root/usr"
# The zsh of Debian looks for the completions of packages in another folder.
mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
install -D --mode=644 "$here/raftnoded.service" --target-directory="$root/usr/lib/systemd/system"
install -D --mode=600 "$here/raftnoded.env" --target-directory="$root/etc/raftnoded"

{
  sed -n '/^Copyright/p' "$licenses/LICENSE-MIT"
  printf '\nYou may use raftnode under either of these licenses.\n\n'
  printf 'Apache License 2.0: see /usr/share/common-licenses/Apache-2.0\n\n'
  cat "$licenses/LICENSE-MIT"
} >"$documents/copyright"
gzip --best --no-name >"$documents/changelog.gz" <<END
raftnode ($version) unstable; urgency=medium

  * Version $version.

 -- $maintainer  $date
END

# dpkg-shlibdeps reads the names of packages from a source package.
mkdir -p "$work/debian" "$root/DEBIAN"
printf 'Source: raftnode\n\nPackage: raftnode\nArchitecture: any\n' >"$work/debian/control"
depends=$(cd "$work" && dpkg-shlibdeps -O root/usr/bin/raftnoded root/usr/bin/raftctl)

cat >"$root/DEBIAN/control" <<END
Package: raftnode
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: $maintainer
Installed-Size: $(du --summarize --apparent-size --block-size=1K "$root" | cut -f1)
Depends: ${depends#shlibs:Depends=}
Recommends: ca-certificates
Section: database
Priority: optional
Description: replicated key-value store
 raftnode stores configuration, sessions and other state on three or five
 machines. It loses no acknowledged write, and fails over in milliseconds.
 .
 This package contains the server raftnoded and the command line raftctl.
 It does not start the server.
END
echo /etc/raftnoded/raftnoded.env >"$root/DEBIAN/conffiles"
install --mode=755 "$here/prerm" "$root/DEBIAN"

mkdir -p "$output"
dpkg-deb --root-owner-group "$@" --build "$root" "$output"
