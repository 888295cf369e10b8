# Attaches the archive and the Debian package to the release of a tag such as v0.7.0. The release starts as a draft, so
# that a maintainer writes its notes before anyone sees it.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The programs need the C library of this system or a later one, so it is the oldest Debian that we support.
    container:
      image: rust:1.95-bookworm
      # The tests of the packages install a second system.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # One call builds the programs once, so the packages get the programs that were tested.
      - run: make test-deb dist deb OUTPUT="$PWD/packages"
      - name: Add a checksum for the Debian package
        working-directory: packages
        run: for package in *.deb; do sha256sum "$package" >"$package.sha256"; done
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: packages
          if-no-files-found: error

  # Only this job may write to the repository, and it runs none of the project's code or dependencies.
  attach:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - name: Create the release unless it exists
        run: gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes ""
      - run: gh release upload "$GITHUB_REF_NAME" packages/* --clobber
