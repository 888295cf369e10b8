#!/bin/sh
# Installs the files that the archive and the Debian package share: programs, manual pages, completions, and the
# licenses of the libraries.
#
# usage: stage.sh PROGRAMS PREFIX
set -eu
umask 022
programs=$1
prefix=$2

install -D --strip --target-directory="$prefix/bin" "$programs/raftnoded" "$programs/raftctl"

manual=$prefix/share/man/man1
mkdir -p "$manual"
"$programs/raftnoded" man "$manual"
"$programs/raftctl" man "$manual"
chmod 644 "$manual"/*
gzip --best --no-name "$manual"/*

# add_completion SHELL FOLDER FILE
add_completion() {
  mkdir -p "$prefix/share/$2"
  "$programs/raftctl" completion "$1" >"$prefix/share/$2/$3"
}
add_completion bash bash-completion/completions raftctl
add_completion zsh zsh/site-functions _raftctl
add_completion fish fish/vendor_completions.d raftctl.fish

mkdir -p "$prefix/share/doc/raftnode"
"$(dirname "$0")/licenses.sh" >"$prefix/share/doc/raftnode/THIRD-PARTY-LICENSES"
