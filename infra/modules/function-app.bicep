// The Flex Consumption plan and the app on it.
param name string
param planName string
@description('Instances spread over the zones of the region.')
param zoneRedundant bool
param identityId string
param identityClientId string
param storageName string
param packageContainerUrl string
param serviceBusHost string
param eventHubsHost string
param cosmosEndpoint string
param componentConnectionString string
@description('deployment.connections of topology.json: the setting names under which the app expects each service.')
param connectionNames object
@description('Functions that keep an instance at all times.')
param alwaysReady array
@description('deployment.appSettings of topology.json as key and value.')
param appSettings array
@description('Values that azd variables give those settings, by setting name.')
param appVariables object
@description('Of the network through which the app reaches its services; empty for the public network.')
param subnetId string
param location string
param tags object

// Each instance has a worker with one event loop, which is busy on one core; 2048 MB is the size that comes with one.
var instanceMemoryMB = 2048

// Every function scales by itself up to here: the least that the plan has always accepted as a maximum. With 16 messages
// at once on each it is the database that limits, not this: docs/reference/host-settings.md.
var maximumInstanceCount = 40

// The plan's default for Python is 1, which starts an instance for every concurrent request. Handlers are async, so an
// instance takes as many requests as it takes queue messages.
var httpConcurrency = 16

// A change feed may not wake an app that has scaled to zero, and a published message would wait for the sweep.
var relayInstances = 1

// The version that the package hook builds for.
var pythonVersion = join(take(split(trim(loadTextContent('../../.python-version')), '.'), 2), '.')

var services = [
  { names: union(['AzureWebJobsStorage'], connectionNames.?storage ?? []), property: 'accountName', address: storageName }
  { names: connectionNames.?serviceBus ?? ['ServiceBusConnection'], property: 'fullyQualifiedNamespace', address: serviceBusHost }
  { names: connectionNames.?eventHubs ?? ['EventHubConnection'], property: 'fullyQualifiedNamespace', address: eventHubsHost }
  { names: connectionNames.?cosmos ?? ['CosmosConnection'], property: 'accountEndpoint', address: cosmosEndpoint }
]
var connections = flatten(map(filter(services, service => !empty(service.address)), service => map(service.names, connection => {
  '${connection}__${service.property}': service.address
  '${connection}__credential': 'managedidentity'
  '${connection}__clientId': identityClientId
})))

var ownSettings = toObject(appSettings, setting => setting.key, setting => appVariables[?setting.key] ?? setting.value.?default ?? '')

// A function whose setting has no value is disabled, so its messages wait instead of failing until they are dead-lettered.
var unset = filter(appSettings, setting => !contains(appVariables, setting.key))
var disabled = union(flatten(map(unset, setting => setting.value.?requiredBy ?? [])), [])
var switches = toObject(disabled, one => 'AzureWebJobs.${one}.Disabled', one => 'true')

var commonSettings = {
  AZURE_CLIENT_ID: identityClientId
  APPLICATIONINSIGHTS_CONNECTION_STRING: componentConnectionString
  APPLICATIONINSIGHTS_AUTHENTICATION_STRING: 'ClientId=${identityClientId};Authorization=AAD'
  PYTHON_APPLICATIONINSIGHTS_ENABLE_TELEMETRY: 'true'
  // Our own spans show each request to the database; the SDK's would show it a second and third time.
  OTEL_PYTHON_DISABLED_INSTRUMENTATIONS: 'azure_sdk,requests,urllib,urllib3'
}
var settings = union(commonSettings, shallowMerge(connections), switches, ownSettings)

resource plan 'Microsoft.Web/serverfarms@2025-03-01' = {
  name: planName
  location: location
  tags: tags
  kind: 'functionapp'
  sku: {
    name: 'FC1'
    tier: 'FlexConsumption'
  }
  properties: {
    reserved: true
    zoneRedundant: zoneRedundant
  }
}

resource app 'Microsoft.Web/sites@2025-03-01' = {
  name: name
  location: location
  // azd finds the app of a service by this tag; the value is the service's name in azure.yaml.
  tags: union(tags, { 'azd-service-name': 'api' })
  kind: 'functionapp,linux'
  identity: {
    type: 'UserAssigned'
    userAssignedIdentities: { '${identityId}': {} }
  }
  properties: {
    serverFarmId: plan.id
    keyVaultReferenceIdentity: identityId
    httpsOnly: true
    virtualNetworkSubnetId: empty(subnetId) ? null : subnetId
    siteConfig: {
      minTlsVersion: '1.2'
      scmMinTlsVersion: '1.2'
      ftpsState: 'Disabled'
      appSettings: [for setting in items(settings): {
        name: setting.key
        value: setting.value
      }]
    }
    functionAppConfig: {
      deployment: {
        storage: {
          type: 'blobContainer'
          value: packageContainerUrl
          authentication: {
            type: 'UserAssignedIdentity'
            userAssignedIdentityResourceId: identityId
          }
        }
      }
      scaleAndConcurrency: {
        instanceMemoryMB: instanceMemoryMB
        maximumInstanceCount: maximumInstanceCount
        triggers: { http: { perInstanceConcurrency: httpConcurrency } }
        alwaysReady: [for relay in alwaysReady: {
          name: 'function:${relay}'
          instanceCount: relayInstances
        }]
      }
      runtime: {
        name: 'python'
        version: pythonVersion
      }
    }
  }

  // Publishing by user name and password; azd and Core Tools come with a token.
  resource ftp 'basicPublishingCredentialsPolicies' = {
    name: 'ftp'
    properties: { allow: false }
  }

  resource scm 'basicPublishingCredentialsPolicies' = {
    name: 'scm'
    properties: { allow: false }
    dependsOn: [
      ftp
    ]
  }
}

output name string = app.name
output uri string = 'https://${app.properties.defaultHostName}'
