# The same command that people run; the Bicep compiler, which not every developer's machine has; and the package as it is
# deployed, built from the registry.
name: test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-python@0b93645e9fea7318ecaed2b359559ac225c90a2b # v5.3.0
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@39370e3970a6d050c480ffad4ff0ed4d3fdee5af # v4.1.0
        with:
          node-version: 20
      - run: az bicep install --version v0.29.47 && echo "$HOME/.azure/bin" >> "$GITHUB_PATH"
      - run: bash .ci/run

  oldest:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-python@0b93645e9fea7318ecaed2b359559ac225c90a2b # v5.3.0
        with:
          python-version: |
            3.12
            3.13
      - run: make test-oldest

  docs:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-python@0b93645e9fea7318ecaed2b359559ac225c90a2b # v5.3.0
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@39370e3970a6d050c480ffad4ff0ed4d3fdee5af # v4.1.0
        with:
          node-version: 20
      - run: make docs

  package:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-python@0b93645e9fea7318ecaed2b359559ac225c90a2b # v5.3.0
        with:
          python-version-file: .python-version
      - run: sh infra/hooks/package.sh
      - name: Load the app with what is packaged, and nothing else
        run: PYTHONPATH=.python_packages/lib/site-packages python -S -c "import function_app; print(len(function_app.app.get_functions()), 'functions')"

  bicep:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - run: az bicep install --version v0.45.15 # as azd does; it knows every API version that we use
      # Rules of the linter are errors in infra/bicepconfig.json; whatever else is warned of fails here.
      - run: az bicep lint --file infra/main.bicep
      - run: |
          az bicep build --file infra/main.bicep --stdout 2> warnings.txt > /dev/null
          cat warnings.txt
          ! grep -qE ' : (Warning|Error) ' warnings.txt
