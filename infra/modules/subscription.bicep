// One subscription and its rules.
param namespaceName string
param topicName string
param name string
param lockDuration string
param maxDeliveryCount int
param requiresSession bool
@description('Rules of the subscription in topology.json as key and value.')
param rules array

resource bus 'Microsoft.ServiceBus/namespaces@2024-01-01' existing = {
  name: namespaceName
}

resource topic 'Microsoft.ServiceBus/namespaces/topics@2024-01-01' existing = {
  parent: bus
  name: topicName
}

resource subscription 'Microsoft.ServiceBus/namespaces/topics/subscriptions@2024-01-01' = {
  parent: topic
  name: name
  properties: {
    lockDuration: lockDuration
    maxDeliveryCount: maxDeliveryCount
    requiresSession: requiresSession
    // As of a queue: a message that nobody took in time is a loss unless a person hears of it.
    deadLetteringOnMessageExpiration: true
  }
}

// Azure makes every subscription with a rule $Default that takes every message, and a template can replace it but not
// delete it. So the topology names one of its rules so.
resource rule 'Microsoft.ServiceBus/namespaces/topics/subscriptions/rules@2024-01-01' = [for entry in rules: {
  parent: subscription
  name: entry.key
  properties: {
    filterType: 'CorrelationFilter'
    correlationFilter: entry.value.correlationFilter
  }
}]
