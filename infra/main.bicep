// Everything the app needs, in one resource group of its own. Entities come from topology.json, the file that
// the app reads as well. No key, connection string with a key, or password appears in a setting or an output.
targetScope = 'subscription'

@minLength(1)
@maxLength(64)
@description('The azd environment: names the resource group, is hashed into every other name, and is a tag on everything.')
param environmentName string

// Regions with Flex Consumption, as Microsoft's own azd quickstarts list them: azd offers these and no others.
@description('The one region of everything.')
@allowed([
  'australiaeast'
  'australiasoutheast'
  'brazilsouth'
  'canadacentral'
  'centralindia'
  'centralus'
  'eastasia'
  'eastus'
  'eastus2'
  'eastus2euap'
  'francecentral'
  'germanywestcentral'
  'italynorth'
  'japaneast'
  'koreacentral'
  'northcentralus'
  'northeurope'
  'norwayeast'
  'southafricanorth'
  'southcentralus'
  'southeastasia'
  'southindia'
  'spaincentral'
  'swedencentral'
  'uaenorth'
  'uksouth'
  'ukwest'
  'westcentralus'
  'westeurope'
  'westus'
  'westus2'
  'westus3'
])
@metadata({ azd: { type: 'location' } })
param location string

// Defaults stand here and not in main.parameters.json: azd leaves out a parameter whose variable is not set, and asks for
// one that is empty and has no default.
@description('Object id of whoever runs azd: may look at messages and documents, and send messages again. Empty: nobody may.')
param principalId string = ''

@description('What that is, User or ServicePrincipal, as azd knows. Only a person gets access to the data, never a pipeline.')
param principalType string = ''

@description('True: the app reaches every service through private endpoints and the services refuse the public network. Service Bus is then Premium. To be chosen before the first deployment.')
param privateNetworking bool = false

@description('Of the network that is made when networking is private: a /22 or larger that collides with no other of yours.')
param addressSpace string = '10.0.0.0/16'

@description('Id of an existing subnet for the app, delegated to Microsoft.App/environments. Given with endpointSubnetId, no network is made.')
param appSubnetId string = ''

@description('Id of an existing subnet for the private endpoints.')
param endpointSubnetId string = ''

@description('False: the names of private endpoints are registered elsewhere, for instance by a policy for central zones.')
param privateDnsZones bool = true

@minValue(0)
@description('0: Cosmos DB is serverless. Otherwise the most request units per second it may scale to, a multiple of 1000. To be chosen before the first deployment.')
param cosmosMaxThroughput int = 0

@description('True: plan, storage and database are spread over the zones of the region. To be chosen before the first deployment.')
param zoneRedundant bool = false

@description('True: the app owns the Service Bus data, so that the plan can read how long queues are and scales out at once. False: it only receives and sends, and scales out later in a burst.')
param targetBasedScaling bool = true

@description('True: nobody, an owner included, can delete the database before the lock is taken away.')
param lockDatabase bool = false

@description('True: no always-ready instances and no log alerts, which are most of the idle cost. Not for production.')
param trial bool = false

@description('Values of the azd variables that deployment.appSettings in topology.json names, as base64 of a JSON object. Set by the preprovision hook.')
param appVariables string = ''

@description('Kept for older parameters files. Sets the app setting PaymentsUrl if topology.json declares it and appVariables has no value for it.')
param paymentsUrl string = ''

@description('Where alerts are mailed to. Empty: they show in the portal only.')
param alertEmail string = ''

@minValue(0)
@description('What all of it may cost a month, in the currency of the subscription, before somebody is mailed. 0: no budget. Wants alertEmail.')
param monthlyBudget int = 0

@description('First day of the month in which the budget was created. Azure rejects a change, so the preprovision hook looks it up.')
param budgetStart string = utcNow('yyyy-MM-01')

// any(): otherwise the compiler rejects a look at an optional section that this file does not have.
var topology = any(loadJsonContent('../topology.json'))
var abbreviations = loadJsonContent('abbreviations.json')
var token = toLower(uniqueString(subscription().id, environmentName, location))
var tags = { 'azd-env-name': environmentName }

var queues = items(topology.?queues ?? {})
var topics = items(topology.?topics ?? {})
var hubs = items(topology.?eventHubs ?? {})
var containers = items(topology.?containers ?? {})
var tables = items(topology.?tables ?? {})
var relays = topology.?deployment.?relays ?? []
var httpConsumers = topology.?deployment.?httpConsumers ?? []
var aliasedVariables = empty(paymentsUrl) ? {} : { PaymentsUrl: paymentsUrl }

// A service that the app does not use is not created, and neither are its roles, settings, endpoints and alerts.
var uses = {
  serviceBus: !empty(queues) || !empty(topics)
  eventHubs: !empty(hubs)
  cosmos: !empty(containers)
  outbox: !empty(relays)
}

resource group 'Microsoft.Resources/resourceGroups@2025-04-01' = {
  name: '${abbreviations.resourceGroup}${environmentName}'
  location: location
  tags: tags
}

module identity 'modules/identity.bicep' = {
  name: 'identity'
  scope: group
  params: {
    name: '${abbreviations.managedIdentity}${token}'
    location: location
    tags: tags
  }
}

module monitoring 'modules/monitoring.bicep' = {
  name: 'monitoring'
  scope: group
  params: {
    workspaceName: '${abbreviations.logAnalyticsWorkspace}${token}'
    componentName: '${abbreviations.applicationInsights}${token}'
    privateNetworking: privateNetworking
    location: location
    tags: tags
  }
}

module storage 'modules/storage.bicep' = {
  name: 'storage'
  scope: group
  params: {
    name: '${abbreviations.storageAccount}${token}'
    tableNames: map(tables, table => table.key)
    lock: lockDatabase && !empty(tables)
    zoneRedundant: zoneRedundant
    workspaceId: monitoring.outputs.workspaceId
    privateNetworking: privateNetworking
    location: location
    tags: tags
  }
}

module serviceBus 'modules/service-bus.bicep' = if (uses.serviceBus) {
  name: 'service-bus'
  scope: group
  params: {
    name: '${abbreviations.serviceBusNamespace}${token}'
    queues: queues
    topics: topics
    workspaceId: monitoring.outputs.workspaceId
    privateNetworking: privateNetworking
    location: location
    tags: tags
  }
}

module eventHubs 'modules/event-hubs.bicep' = if (uses.eventHubs) {
  name: 'event-hubs'
  scope: group
  params: {
    name: '${abbreviations.eventHubsNamespace}${token}'
    hubs: hubs
    workspaceId: monitoring.outputs.workspaceId
    privateNetworking: privateNetworking
    location: location
    tags: tags
  }
}

module cosmos 'modules/cosmos.bicep' = if (uses.cosmos) {
  name: 'cosmos'
  scope: group
  params: {
    name: '${abbreviations.cosmosAccount}${token}'
    databaseName: topology.?database ?? ''
    containers: containers
    leaseContainer: topology.?leaseContainer ?? 'leases'
    withLeases: uses.outbox
    maxThroughput: cosmosMaxThroughput
    zoneRedundant: zoneRedundant
    lock: lockDatabase
    workspaceId: monitoring.outputs.workspaceId
    privateNetworking: privateNetworking
    location: location
    tags: tags
  }
}

module appAccess 'modules/app-access.bicep' = {
  name: 'app-access'
  scope: group
  params: {
    principalId: identity.outputs.principalId
    targetBasedScaling: targetBasedScaling
    uses: uses
    storageName: storage.outputs.name
    serviceBusName: uses.serviceBus ? serviceBus!.outputs.name : 'unused'
    eventHubsName: uses.eventHubs ? eventHubs!.outputs.name : 'unused'
    cosmosName: uses.cosmos ? cosmos!.outputs.name : 'unused'
    componentName: monitoring.outputs.componentName
  }
}

module peopleAccess 'modules/people-access.bicep' = if (!empty(principalId) && principalType == 'User') {
  name: 'people-access'
  scope: group
  params: {
    principalId: principalId
    uses: uses
    storageName: storage.outputs.name
    serviceBusName: uses.serviceBus ? serviceBus!.outputs.name : 'unused'
    eventHubsName: uses.eventHubs ? eventHubs!.outputs.name : 'unused'
    cosmosName: uses.cosmos ? cosmos!.outputs.name : 'unused'
    componentName: monitoring.outputs.componentName
  }
  // One after the other: a Cosmos DB account refuses two changes at once with "another user operation in progress".
  dependsOn: [
    appAccess
  ]
}

module pipelineAccess 'modules/pipeline-access.bicep' = if (!empty(principalId) && principalType == 'ServicePrincipal' && uses.serviceBus && !empty(topology.?deployment.?smokeTest)) {
  name: 'pipeline-access'
  scope: group
  params: {
    principalId: principalId
    serviceBusName: uses.serviceBus ? serviceBus!.outputs.name : 'unused'
  }
}

module privateNetwork 'modules/private-network.bicep' = if (privateNetworking) {
  name: 'private-network'
  scope: group
  params: {
    networkName: '${abbreviations.virtualNetwork}${token}'
    scopeName: '${abbreviations.privateLinkScope}${token}'
    endpointPrefix: '${abbreviations.privateEndpoint}${token}'
    addressSpace: addressSpace
    appSubnetId: appSubnetId
    endpointSubnetId: endpointSubnetId
    dnsZones: privateDnsZones
    uses: uses
    storageId: storage.outputs.id
    serviceBusId: uses.serviceBus ? serviceBus!.outputs.id : ''
    eventHubsId: uses.eventHubs ? eventHubs!.outputs.id : ''
    cosmosId: uses.cosmos ? cosmos!.outputs.id : ''
    workspaceId: monitoring.outputs.workspaceId
    componentId: monitoring.outputs.componentId
    location: location
    tags: tags
  }
  // After every other change of the accounts that endpoints are made for.
  dependsOn: [
    appAccess
    peopleAccess
  ]
}

module functionApp 'modules/function-app.bicep' = {
  name: 'function-app'
  scope: group
  params: {
    name: '${abbreviations.functionApp}${token}'
    planName: '${abbreviations.plan}${token}'
    zoneRedundant: zoneRedundant
    identityId: identity.outputs.id
    identityClientId: identity.outputs.clientId
    storageName: storage.outputs.name
    packageContainerUrl: storage.outputs.packageContainerUrl
    serviceBusHost: uses.serviceBus ? serviceBus!.outputs.host : ''
    eventHubsHost: uses.eventHubs ? eventHubs!.outputs.host : ''
    cosmosEndpoint: uses.cosmos ? cosmos!.outputs.endpoint : ''
    componentConnectionString: monitoring.outputs.connectionString
    connectionNames: topology.?deployment.?connections ?? {}
    alwaysReady: trial ? [] : relays
    appSettings: items(topology.?deployment.?appSettings ?? {})
    appVariables: union(aliasedVariables, empty(appVariables) ? {} : base64ToJson(appVariables))
    subnetId: privateNetworking ? privateNetwork!.outputs.appSubnetId : ''
    location: location
    tags: tags
  }
  // An app that starts before it may read its queues and its package would spend its first minutes failing.
  dependsOn: [
    appAccess
  ]
}

module alerts 'modules/alerts.bicep' = {
  name: 'alerts'
  scope: group
  params: {
    actionGroupName: '${abbreviations.actionGroup}${token}'
    email: alertEmail
    uses: uses
    cosmosId: uses.cosmos ? cosmos!.outputs.id : ''
    serviceBusId: uses.serviceBus ? serviceBus!.outputs.id : ''
    eventHubsId: uses.eventHubs ? eventHubs!.outputs.id : ''
    queueNames: map(queues, queue => queue.key)
    topicNames: map(topics, topic => topic.key)
    hubs: hubs
    tags: tags
  }
}

module logAlerts 'modules/log-alerts.bicep' = if (!trial) {
  name: 'log-alerts'
  scope: group
  params: {
    actionGroupIds: alerts.outputs.actionGroupIds
    componentId: monitoring.outputs.componentId
    workspaceId: monitoring.outputs.workspaceId
    uses: uses
    topology: topology
    httpConsumers: httpConsumers
    location: location
    tags: tags
  }
}

module workbook 'modules/workbook.bicep' = {
  name: 'workbook'
  scope: group
  params: {
    componentId: monitoring.outputs.componentId
    httpConsumers: httpConsumers
    location: location
    tags: tags
  }
}

module budget 'modules/budget.bicep' = if (monthlyBudget > 0 && !empty(alertEmail)) {
  name: 'budget'
  scope: group
  params: {
    amount: monthlyBudget
    start: budgetStart
    email: alertEmail
  }
}

output AZURE_LOCATION string = location
output AZURE_TENANT_ID string = tenant().tenantId
output AZURE_RESOURCE_GROUP string = group.name
output SERVICE_API_NAME string = functionApp.outputs.name
output SERVICE_API_URI string = functionApp.outputs.uri
output APPLICATION_INSIGHTS_NAME string = monitoring.outputs.componentName
// Keyless connections under their default names; empty for a service that is not used.
output AzureWebJobsStorage__accountName string = storage.outputs.name
output ServiceBusConnection__fullyQualifiedNamespace string = uses.serviceBus ? serviceBus!.outputs.host : ''
output EventHubConnection__fullyQualifiedNamespace string = uses.eventHubs ? eventHubs!.outputs.host : ''
output CosmosConnection__accountEndpoint string = uses.cosmos ? cosmos!.outputs.endpoint : ''
// Where operators' commands tell what they change. Not a secret: see monitoring.bicep.
output APPLICATIONINSIGHTS_CONNECTION_STRING string = monitoring.outputs.connectionString
