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
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        service: [cosmos, service_bus, event_hubs]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - run: python -m pip install -r requirements-dev.txt -c constraints.txt
      - run: python -m local.sdk_tests ${{ matrix.service }}
      - name: Run the tests that hard-code the emulator's port
        if: matrix.service == 'cosmos' && !cancelled()
        run: python -m local.sdk_tests cosmos --https
