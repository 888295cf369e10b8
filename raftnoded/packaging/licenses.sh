#!/bin/bash
# Prints the licenses of the libraries in raftnoded and raftctl. Most of them require that a binary comes with their text.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../.."

# Build dependencies count, too, because one of them has the source of Lua.
crates=$(cargo tree --locked -p raftnoded -p raftctl --edges normal,build --prefix none --no-dedupe --format '{p}|{l}' |
  grep . | sort -u)
manifests=$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
  grep -o '"manifest_path":"[^"]*"' | cut -d '"' -f 4)

cat <<END
raftnode is built with the libraries below. Each has its license, its source, and the license files that it comes with.
Some of these files offer another license as a choice, or cover tools and tests that are not part of raftnode.
END

# Many crates have the same text, so each text is printed once. This maps its hash to the first file that had it.
declare -A printed=()

while IFS='|' read -r package license; do
  # Only our own crates have a path after their version.
  [[ $package != *' (/'* ]] || continue

  read -r name version _ <<<"$package"
  crate=$name-${version#v}
  source=$(dirname "$(grep -F "/$crate/Cargo.toml" <<<"$manifests")")
  printf '\n==== %s: %s\nSource: https://crates.io/crates/%s/%s\n' "$crate" "$license" "$name" "${version#v}"

  # A crate may include a C library, whose license is in a subfolder.
  while IFS= read -r file; do
    hash=$(sha256sum <"$source/$file")
    if [ -n "${printed[$hash]:-}" ]; then
      printf '\n-- %s has the text of %s.\n' "$file" "${printed[$hash]}"
    else
      printed[$hash]=$crate/$file
      printf '\n-- %s\n\n' "$file"
      cat "$source/$file"
    fi
  done < <(find "$source" -maxdepth 4 -type f -regextype posix-extended \
    -iregex '.*/(licenses/|licen[sc]e|copying|copyright|notice)[^/]*' -printf '%P\n' | sort)
done <<<"$crates"
