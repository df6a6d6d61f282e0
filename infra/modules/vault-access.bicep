// Lets the app read one secret that was stored with `azd env set-secret`. The vault is not part of this deployment.
param principalId string
param vaultName string
param secretName string

var roles = loadJsonContent('../roles.json')

var grants = {
  secret: [
    {
      role: 'Key Vault Secrets User'
      because: 'Resolves the Key Vault reference in an app setting.'
    }
  ]
}

resource secret 'Microsoft.KeyVault/vaults/secrets@2026-02-01' existing = {
  name: '${vaultName}/${secretName}'
}

resource onSecret 'Microsoft.Authorization/roleAssignments@2022-04-01' = [for grant in grants.secret: {
  scope: secret
  name: guid(secret.id, principalId, grant.role)
  properties: {
    principalId: principalId
    principalType: 'ServicePrincipal'
    roleDefinitionId: subscriptionResourceId('Microsoft.Authorization/roleDefinitions', roles[grant.role])
    description: grant.because
  }
}]
