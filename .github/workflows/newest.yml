# Tests the newest dependencies that pyproject.toml allows. It also runs weekly, because the release of an SDK can break
# the library without any change here.
name: newest

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "47 3 * * 1" # Mondays

permissions:
  contents: read

jobs:
  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 20
      - run: sudo apt-get update && sudo apt-get install --yes zsh
      - run: make test-newest
