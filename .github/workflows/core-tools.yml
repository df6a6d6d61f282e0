# Runs the sample under the real Functions host, whose triggers use the .NET clients.
name: core-tools

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  func-start:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-python@0b93645e9fea7318ecaed2b359559ac225c90a2b # v5.3.0
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@39370e3970a6d050c480ffad4ff0ed4d3fdee5af # v4.1.0
        with:
          node-version: 22 # Under Node 20, npm silently chooses an older Core Tools.
      - run: npm install -g azure-functions-core-tools@4 && func --version
      - name: Deliver one order twice through func start
        run: |
          make services > "$RUNNER_TEMP/services.log" 2>&1 &
          timeout 600 sh -c 'until [ -s local.settings.json ]; do sleep 1; done'
          PATH="$PWD/.venv/bin:$PATH" func start --verbose > "$RUNNER_TEMP/func.log" 2>&1 &
          .venv/bin/python -m local.demo.duplicate_check
          ! grep 'was unable to start' "$RUNNER_TEMP/func.log"
      - if: failure()
        run: tail -n 200 "$RUNNER_TEMP"/*.log local/.run/*.log
