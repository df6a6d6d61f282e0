// Creates the Event Hubs namespace and its hubs. Unless topology.json sets eventHubsTier, the tier is Standard, because
// Basic retains events for only one day and has only one consumer group.
param name string
@description('The event hubs in topology.json, as returned by items().')
param hubs array
@description('Resource id of the Log Analytics workspace for diagnostic logs and for the metrics that log alerts query.')
param workspaceId string
param privateNetworking bool
param location string
param tags object

// One throughput unit allows 1 MB or 1000 events per second of ingress and 2 MB per second of egress ("Event Hubs
// quotas and limits"). In the Premium tier, this is the number of processing units.
var throughputUnits = 1

var wantedTier = any(loadJsonContent('../../topology.json')).?eventHubsTier ?? 'Standard'
// Reading a missing property stops the deployment before the namespace exists, and the error shows the property's name.
var tiers = { Basic: 'Basic', Standard: 'Standard', Premium: 'Premium' }
var tier = tiers[privateNetworking && wantedTier == 'Basic' ? 'Private networking needs eventHubsTier Standard or Premium' : wantedTier]

resource streams 'Microsoft.EventHub/namespaces@2024-01-01' = {
  name: name
  location: location
  tags: tags
  sku: {
    name: tier
    tier: tier
    capacity: throughputUnits
  }
  properties: {
    disableLocalAuth: true
    minimumTlsVersion: '1.2'
    publicNetworkAccess: privateNetworking ? 'Disabled' : 'Enabled'
  }
}

module hub 'event-hub.bicep' = [for entry in hubs: {
  name: 'event-hub-${uniqueString(entry.key)}'
  params: {
    namespaceName: streams.name
    name: entry.key
    partitionCount: entry.value.partitionCount
    messageRetention: entry.value.messageRetention
    consumerGroups: entry.value.consumerGroups
  }
}]

resource diagnostics 'Microsoft.Insights/diagnosticSettings@2021-05-01-preview' = {
  scope: streams
  name: 'to-workspace'
  properties: {
    workspaceId: workspaceId
    logs: [
      {
        categoryGroup: 'allLogs'
        enabled: true
      }
    ]
    metrics: [
      {
        category: 'AllMetrics'
        enabled: true
      }
    ]
  }
}

output id string = streams.id
output name string = streams.name
output host string = '${streams.name}.servicebus.windows.net'
