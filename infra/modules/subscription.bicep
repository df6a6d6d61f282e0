// Creates one Service Bus subscription and its rules.
param namespaceName string
param topicName string
param name string
param lockDuration string
param maxDeliveryCount int
param requiresSession bool
@description('The default time to live of a message, or empty to use that of the topic.')
param timeToLive string
param deadLetteringOnMessageExpiration bool
@description('The filter rules of this subscription in topology.json, as a base64-encoded JSON object.')
param encodedRules string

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
  properties: union(
    {
      lockDuration: lockDuration
      maxDeliveryCount: maxDeliveryCount
      requiresSession: requiresSession
      deadLetteringOnMessageExpiration: deadLetteringOnMessageExpiration
    },
    empty(timeToLive) ? {} : { defaultMessageTimeToLive: timeToLive }
  )
}

var rules = items(base64ToJson(encodedRules))

// Azure creates each subscription with a $Default rule that matches all messages. A template can replace that rule but
// cannot delete it, so if topology.json lists only other rules, it is replaced with one that matches nothing.
var keepsDefault = empty(rules) || contains(map(rules, entry => entry.key), '$Default')
var allRules = concat(rules, keepsDefault ? [] : [{ key: '$Default', value: { sqlExpression: '1=0' } }])

resource rule 'Microsoft.ServiceBus/namespaces/topics/subscriptions/rules@2024-01-01' = [for entry in allRules: {
  parent: subscription
  name: entry.key
  properties: union(
    empty(entry.value.?sqlExpression)
      ? { filterType: 'CorrelationFilter', correlationFilter: entry.value.correlationFilter }
      : { filterType: 'SqlFilter', sqlFilter: { sqlExpression: entry.value.sqlExpression } },
    empty(entry.value.?action) ? {} : { action: entry.value.action }
  )
}]
