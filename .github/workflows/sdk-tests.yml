# Runs the Azure SDKs' own test suites against the local stand-ins for Azure in local/. The suites must be downloaded,
# and the Service Bus and Event Hubs tests spend hours waiting, so this runs weekly instead of on every push.
# The expected results for each test file are in local/sdk_tests/expectations.
name: sdk-tests

on:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * 1" # Mondays

permissions:
  contents: read

jobs:
  sdk-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        service: [cosmos, service_bus, event_hubs]
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-python@0b93645e9fea7318ecaed2b359559ac225c90a2b # v5.3.0
        with:
          python-version-file: .python-version
      - run: python -m pip install -r requirements-dev.txt -c constraints.txt
      - run: python -m local.sdk_tests ${{ matrix.service }}
      - name: Run the tests that hard-code the emulator's port
        if: matrix.service == 'cosmos' && !cancelled()
        run: python -m local.sdk_tests cosmos --https
