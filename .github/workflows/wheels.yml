# Wheels for every platform in [tool.cibuildwheel], and the sdist.  Run by hand or by a tag.
# It runs on real machines what .ci/platforms runs in emulators: each wheel's tests, and then a
# comparison of the owners, saved rings and logs of all platforms.  If all of that passes for a tag,
# the wheels and the sdist are attached to the tag's release.
name: wheels
on:
  workflow_dispatch:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  wheels:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-15-intel, macos-latest, windows-latest, windows-11-arm]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: pypa/cibuildwheel@v4.4.0
      - uses: actions/upload-artifact@v6
        with:
          name: wheels-${{ matrix.os }}
          path: wheelhouse/*.whl
  write:
    needs: wheels
    strategy:
      fail-fast: false
      matrix:
        # A member needs cryptography, whose wheels may be missing for the other two.
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-wheel
        with:
          os: ${{ matrix.os }}
      - run: |
          python .ci/cross/interchange.py write written/${{ matrix.os }}
          python tests/vectors/digests.py | tr -d '\r' >written/${{ matrix.os }}/digests.txt
          rm -f written/*/member/log/spare
      - uses: actions/upload-artifact@v6
        with:
          name: written-${{ matrix.os }}
          path: written
  read:
    needs: write
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-wheel
        with:
          os: ${{ matrix.os }}
      - uses: actions/download-artifact@v6
        with:
          pattern: written-*
          path: written
          merge-multiple: true
      - run: |
          diff written/ubuntu-latest/digests.txt written/${{ matrix.os }}/digests.txt
          python .ci/cross/interchange.py read written/*
  sdist:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: pipx run build --sdist
      - uses: actions/upload-artifact@v6
        with:
          name: sdist
          path: dist/*.tar.gz
  release:
    if: github.ref_type == 'tag'
    needs: [wheels, read, sdist]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/download-artifact@v6
        with:
          pattern: wheels-*
          path: dist
          merge-multiple: true
      - uses: actions/download-artifact@v6
        with:
          name: sdist
          path: dist
      - name: The tag names the package's version
        run: ls "dist/ringleader-${TAG#v}.tar.gz"
      - name: Attach the files, and create the release if there is none
        run: |
          if gh release view "$TAG" >/dev/null; then
            gh release upload "$TAG" dist/* --clobber
          else
            gh release create "$TAG" dist/* --verify-tag --title "$TAG" --notes "See CHANGELOG.md."
          fi
