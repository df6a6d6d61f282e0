// Creates one Service Bus subscription and its rules.
param namespaceName string
param topicName string
param name string
param lockDuration string
param maxDeliveryCount int
param requiresSession bool
@description('The filter rules of this subscription in topology.json. Each item is { key: rule name, value: rule }.')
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
    // Dead-letter expired messages so that an operator sees them. Otherwise they would be dropped silently.
    deadLetteringOnMessageExpiration: true
  }
}

// Azure creates each subscription with a $Default rule that matches all messages. A template can replace that rule but
// cannot delete it, so one of the rules in topology.json must be named $Default.
resource rule 'Microsoft.ServiceBus/namespaces/topics/subscriptions/rules@2024-01-01' = [for entry in rules: {
  parent: subscription
  name: entry.key
  properties: {
    filterType: 'CorrelationFilter'
    correlationFilter: entry.value.correlationFilter
  }
}]
