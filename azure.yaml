# yaml-language-server: $schema=https://raw.githubusercontent.com/Azure/azure-dev/main/schemas/v1.0/azure.yaml.json
# `azd up` provisions infra/ and deploys the app.
name: idempotent-consumers
metadata:
  template: idempotent-consumers@0.2.0
requiredVersions:
  azd: ">= 1.23.5" # older ones pass over remoteBuild and build in Azure, in whatever versions
hooks:
  # Checks topology.json against the app, and sets the azd variables that are computed.
  preprovision:
    posix:
      shell: sh
      run: infra/hooks/preprovision.sh
    windows:
      shell: pwsh
      run: infra/hooks/preprovision.ps1
  # Writes .azure/<environment>/settings.json for the operator commands; it holds no key.
  postprovision:
    posix:
      shell: sh
      run: infra/hooks/local-settings.sh
    windows:
      shell: pwsh
      run: infra/hooks/local-settings.ps1
services:
  api:
    project: .
    language: python
    host: function
    # Packages are built here, for the Python and the platform of the plan and from the versions that were tested; a
    # remote build would choose both by itself.
    remoteBuild: false
    hooks:
      prepackage:
        posix:
          shell: sh
          run: infra/hooks/package.sh
        windows:
          shell: pwsh
          run: infra/hooks/package.ps1
pipeline:
  provider: github
  variables:
    - PRIVATE_NETWORKING
    - ADDRESS_SPACE
    - APP_SUBNET_ID
    - ENDPOINT_SUBNET_ID
    - PRIVATE_DNS_ZONES
    - COSMOS_MAX_THROUGHPUT
    - ZONE_REDUNDANT
    - TARGET_BASED_SCALING
    - LOCK_DATABASE
    - TRIAL
    - ALERT_EMAIL
    - MONTHLY_BUDGET
    - BUDGET_START
