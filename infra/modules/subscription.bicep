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
      // Otherwise a message is dropped if a SQL filter fails for it, for example by comparing text with a number.
      deadLetteringOnFilterEvaluationExceptions: true
    },
    empty(timeToLive) ? {} : { defaultMessageTimeToLive: timeToLive }
  )
}

var listed = items(base64ToJson(encodedRules))

// Users report that Resource Manager deletes the rule $Default whenever it writes any rule, even that one. So an entry
// of that name is deployed under a reserved name, and before the other rules.
var reservedName = 'topology-default'
var matchesNothing = '1=0'
var defaultEntry = filter(listed, entry => entry.key == '$Default' && entry.value.?sqlExpression != matchesNothing)
var wanted = concat(
  map(defaultEntry, entry => { key: reservedName, value: entry.value }),
  filter(listed, entry => entry.key != '$Default')
)

// A template cannot delete a rule, so an unused reserved rule is changed to match nothing, after the others exist.
// If the file lists no rules, none is written, because the subscription may have been filtered by hand.
var closesReserved = !empty(listed) && !contains(map(wanted, entry => toLower(entry.key)), reservedName)
var rules = concat(wanted, closesReserved ? [{ key: reservedName, value: { sqlExpression: matchesNothing } }] : [])

@batchSize(1)
resource rule 'Microsoft.ServiceBus/namespaces/topics/subscriptions/rules@2024-01-01' = [for entry in rules: {
  parent: subscription
  name: entry.key
  properties: union(
    empty(entry.value.?sqlExpression)
      ? { filterType: 'CorrelationFilter', correlationFilter: entry.value.correlationFilter }
      : { filterType: 'SqlFilter', sqlFilter: { sqlExpression: entry.value.sqlExpression } },
    empty(entry.value.?action) ? {} : { action: entry.value.action }
  )
}]

// Azure gives a new subscription this rule, which matches all messages, and may keep it beside the others.
resource closedDefault 'Microsoft.ServiceBus/namespaces/topics/subscriptions/rules@2024-01-01' = if (!empty(listed)) {
  parent: subscription
  name: '$Default'
  properties: { filterType: 'SqlFilter', sqlFilter: { sqlExpression: matchesNothing } }
  dependsOn: [rule]
}
