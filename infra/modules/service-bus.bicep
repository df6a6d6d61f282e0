// The namespace, its queues and its topics. Standard: Basic has neither topics nor duplicate detection. Premium where the network is private, since
// only Premium has private endpoints; a namespace cannot change between the two.
param name string
@description('Queues of topology.json as key and value. Duplicate detection and sessions are decided when a queue is made: to change them a queue needs a new name.')
param queues array
@description('Topics of the same file as key and value; the same holds for them.')
param topics array
@description('Of Log Analytics: who touched messages, and the metrics that alerts compare over time.')
param workspaceId string
param privateNetworking bool
param location string
param tags object

resource bus 'Microsoft.ServiceBus/namespaces@2024-01-01' = {
  name: name
  location: location
  tags: tags
  sku: {
    name: privateNetworking ? 'Premium' : 'Standard'
    tier: privateNetworking ? 'Premium' : 'Standard'
  }
  properties: {
    disableLocalAuth: true
    minimumTlsVersion: '1.2'
    publicNetworkAccess: privateNetworking ? 'Disabled' : 'Enabled'
  }
}

resource queue 'Microsoft.ServiceBus/namespaces/queues@2024-01-01' = [for entry in queues: {
  parent: bus
  // Resource Manager writes a slash in an entity name as a tilde.
  name: replace(entry.key, '/', '~')
  properties: {
    requiresDuplicateDetection: true
    duplicateDetectionHistoryTimeWindow: entry.value.duplicateDetectionHistoryTimeWindow
    requiresSession: entry.value.?requiresSession ?? false
    lockDuration: entry.value.lockDuration
    maxDeliveryCount: entry.value.maxDeliveryCount
    defaultMessageTimeToLive: entry.value.defaultMessageTimeToLive
    // A message that nobody took in time is a loss unless a person hears of it.
    deadLetteringOnMessageExpiration: true
  }
}]

// Named by a digest: a topic's name may have a slash and 260 characters, a deployment's neither.
module topic 'topic.bicep' = [for entry in topics: {
  name: 'topic-${uniqueString(entry.key)}'
  params: {
    namespaceName: bus.name
    name: replace(entry.key, '/', '~')
    defaultMessageTimeToLive: entry.value.defaultMessageTimeToLive
    duplicateDetectionHistoryTimeWindow: entry.value.duplicateDetectionHistoryTimeWindow
    subscriptions: items(entry.value.?subscriptions ?? {})
  }
}]

resource diagnostics 'Microsoft.Insights/diagnosticSettings@2021-05-01-preview' = {
  scope: bus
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

output id string = bus.id
output name string = bus.name
output host string = '${bus.name}.servicebus.windows.net'
