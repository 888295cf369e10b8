#!/bin/bash
# Unpacks the etcd of Debian testing into a new folder: etcd.sh FOLDER
#
# Debian 12 has only etcd 3.4, which is slower. The programs are in FOLDER/usr/bin. Nothing is installed.
set -euo pipefail

folder=${1:?usage: etcd.sh FOLDER}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# shellcheck disable=SC2016 # apt expands it
mirrors=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian')
[ -n "$mirrors" ] || { echo "apt knows no mirror of Debian" >&2; exit 1; }
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys] ${mirrors%%$'\n'*} testing main" >"$work/testing.list"
mkdir -p "$work/lists/partial"

testing() {
  apt-get -qq -o "Dir::Etc::SourceList=$work/testing.list" -o Dir::Etc::SourceParts=- \
    -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" "$@"
}

testing update
(cd "$work" && testing download etcd-server etcd-client)
for package in "$work"/*.deb; do
  dpkg --extract "$package" "$work/root"
done
mv "$work/root" "$folder"
