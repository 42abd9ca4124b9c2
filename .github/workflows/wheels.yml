# Wheels for every platform in [tool.cibuildwheel], and the sdist.  Run by hand or by a tag.
# It runs on real machines what .ci/platforms runs in emulators: each wheel's tests, and then a
# comparison of each platform's owners, saved rings and logs with those of Linux on x86-64.
# A tag's release gets the sdist and the wheels that have passed.  Each job runs even after a failure
# on another platform, and fails if an artifact that it needs is missing.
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
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m pip install cibuildwheel==4.4.0
      - name: Build each wheel, and keep it if its tests pass
        run: |
          builds=$(cibuildwheel --print-build-identifiers | tr -d '\r')
          status=0
          for build in $builds; do
            cibuildwheel --only "$build" || { echo "::error::$build has failed."; status=1; }
          done
          exit $status
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: wheels-${{ matrix.os }}
          path: wheelhouse/*.whl
  reference:
    if: ${{ !cancelled() }}
    needs: wheels
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-wheel
        with:
          os: ubuntu-latest
      - run: |
          python .ci/cross/interchange.py write reference
          python tests/vectors/digests.py >reference/digests.txt
          rm -f reference/member/log/spare
      - uses: actions/upload-artifact@v6
        with:
          name: reference
          path: reference
  compare:
    if: ${{ !cancelled() }}
    needs: reference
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
          name: reference
          path: reference
      - run: |
          python tests/vectors/digests.py | tr -d '\r' | diff reference/digests.txt -
          python .ci/cross/interchange.py read reference
          python .ci/cross/interchange.py write written
          rm -f written/member/log/spare
      - uses: actions/upload-artifact@v6
        with:
          name: written-${{ matrix.os }}
          path: written
  accept:
    if: ${{ !cancelled() }}
    needs: compare
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
        compared: [true]
        # A member needs cryptography, whose wheels may be missing for these two.
        include:
          - { os: macos-15-intel, compared: false }
          - { os: windows-11-arm, compared: false }
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/install-wheel
        with:
          os: ubuntu-latest
      - if: matrix.compared
        uses: actions/download-artifact@v6
        with:
          name: written-${{ matrix.os }}
          path: written
      - if: matrix.compared
        run: python .ci/cross/interchange.py read written
      - uses: actions/download-artifact@v6
        with:
          name: wheels-${{ matrix.os }}
          path: accepted
      - uses: actions/upload-artifact@v6
        with:
          name: accepted-${{ matrix.os }}
          path: accepted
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
    if: ${{ !cancelled() && github.ref_type == 'tag' }}
    needs: [accept, sdist]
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
          pattern: accepted-*
          path: dist
          merge-multiple: true
      - uses: actions/download-artifact@v6
        with:
          name: sdist
          path: dist
      - name: The tag names the package's version
        run: ls "dist/ringleader-${TAG#v}.tar.gz"
      - name: Linux on x86-64 has passed
        run: ls dist/*manylinux*x86_64.whl
      - name: Attach the files, and create the release if there is none
        run: |
          if gh release view "$TAG" >/dev/null; then
            gh release upload "$TAG" dist/* --clobber
          else
            gh release create "$TAG" dist/* --verify-tag --title "$TAG" --notes "See CHANGELOG.md."
          fi
