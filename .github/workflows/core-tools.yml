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
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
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
        run: tail -n 200 "$RUNNER_TEMP"/*.log .idempotent-consumers/*.log
