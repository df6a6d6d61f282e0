// Lets a pipeline that runs azd send the smoke test message to Service Bus. The pipeline gets no role to read messages,
// events or documents.
param principalId string
param serviceBusName string

var roles = loadJsonContent('../roles.json')

var grants = {
  serviceBus: [
    {
      role: 'Azure Service Bus Data Sender'
      because: 'Sends the smoke test message.'
    }
  ]
}

resource serviceBus 'Microsoft.ServiceBus/namespaces@2024-01-01' existing = {
  name: serviceBusName
}

resource onServiceBus 'Microsoft.Authorization/roleAssignments@2022-04-01' = [for grant in grants.serviceBus: {
  scope: serviceBus
  name: guid(serviceBus.id, principalId, grant.role)
  properties: {
    principalId: principalId
    principalType: 'ServicePrincipal'
    roleDefinitionId: subscriptionResourceId('Microsoft.Authorization/roleDefinitions', roles[grant.role])
    description: grant.because
  }
}]
