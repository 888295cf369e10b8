#!/bin/sh
# Builds the archive and its checksum from compiled programs. `make dist` runs it.
#
# usage: dist.sh PROGRAMS OUTPUT
set -eu
umask 022
programs=$1
output=$2

here=$(dirname "$0")
name=raftnode-$("$programs/raftctl" version -o plain)-$(uname -m)-linux
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT

# The archive has the layout of /usr/local, so unpacking installs it.
"$here/stage.sh" "$programs" "$work/$name"
install --mode=644 --target-directory="$work/$name/share/doc/raftnode" "$here"/../../LICENSE-*

mkdir -p "$output"
tar --create --gzip --file="$output/$name.tar.gz" --directory="$work" --sort=name \
  --owner=0 --group=0 --numeric-owner --mtime="@${SOURCE_DATE_EPOCH:-$(date +%s)}" "$name"

# The checksum names the archive without a folder, so that it can be checked wherever both files are.
(cd "$output" && sha256sum "$name.tar.gz" >"$name.tar.gz.sha256")
echo "Built $output/$name.tar.gz, and its checksum."
