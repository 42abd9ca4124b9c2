# The daily tests and the linters, as a contributor runs them.  .ci/run has the longer checks.
name: tests
on:
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: true
jobs:
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # some tests run earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Install the Redis with which tests compare the store
        run: sudo apt-get update && sudo apt-get install --yes redis-server redis-tools
      - id: build
        run: make build
      - run: make test
      - if: ${{ !cancelled() && steps.build.outcome == 'success' }}
        run: make lint
