// Creates the storage account. It holds the leases and Event Hubs checkpoints of the Functions host, the deployment
// package, and events that could not be processed and were saved for an operator (parked). The app creates the table
// and blob container for parked events on first use.
param name string
@description('Names of the tables that hold deduplication markers and documents, for an app that uses Table storage.')
param tableNames array
@description('If true, a deleted blob, such as the saved body of a failed event, can be restored for a week. Event Hubs does not support this in the account that holds its checkpoints.')
param softDelete bool
@description('If true, adds a CanNotDelete lock. The account cannot be deleted until the lock is removed.')
param lock bool
@description('If true, uses zone-redundant storage (ZRS) instead of locally redundant storage (LRS).')
param zoneRedundant bool
@description('Resource id of the Log Analytics workspace that logs blob deletions, such as those of Event Hubs checkpoints or of failed events that were saved for an operator.')
param workspaceId string
param privateNetworking bool
param location string
param tags object

var packageContainer = 'app-package'

// These checks of checkov fail on purpose:
// CKV_AZURE_35: the account is public unless PRIVATE_NETWORKING is set, but it accepts no keys.
// CKV_AZURE_36: no trusted service needs to bypass the firewall.
// CKV_AZURE_43: the scanner cannot evaluate the name.
// CKV_AZURE_206: redundancy costs more, so it needs ZONE_REDUNDANT.
resource account 'Microsoft.Storage/storageAccounts@2025-06-01' = {
  name: name
  location: location
  tags: tags
  kind: 'StorageV2'
  sku: { name: zoneRedundant ? 'Standard_ZRS' : 'Standard_LRS' }
  properties: {
    allowSharedKeyAccess: false
    defaultToOAuthAuthentication: true
    allowBlobPublicAccess: false
    allowCrossTenantReplication: false
    minimumTlsVersion: 'TLS1_2'
    supportsHttpsTrafficOnly: true
    publicNetworkAccess: privateNetworking ? 'Disabled' : 'Enabled'
    networkAcls: {
      defaultAction: privateNetworking ? 'Deny' : 'Allow'
      bypass: 'None'
    }
  }

  resource blobs 'blobServices' = {
    name: 'default'
    properties: {
      deleteRetentionPolicy: softDelete ? { enabled: true, days: 7 } : { enabled: false }
    }

    resource package 'containers' = {
      name: packageContainer
      properties: { publicAccess: 'None' }
    }
  }
}

resource tableService 'Microsoft.Storage/storageAccounts/tableServices@2025-06-01' = if (!empty(tableNames)) {
  parent: account
  name: 'default'
}

resource tables 'Microsoft.Storage/storageAccounts/tableServices/tables@2025-06-01' = [for table in tableNames: {
  parent: tableService
  name: table
}]

resource deleteLock 'Microsoft.Authorization/locks@2020-05-01' = if (lock) {
  scope: account
  name: 'kept'
  properties: {
    level: 'CanNotDelete'
    notes: 'The tables of this account hold markers and business documents. If you remove this lock, restore it with azd provision --no-state.'
  }
}

resource diagnostics 'Microsoft.Insights/diagnosticSettings@2021-05-01-preview' = {
  scope: account::blobs
  name: 'to-workspace'
  properties: {
    workspaceId: workspaceId
    logs: [
      {
        category: 'StorageDelete'
        enabled: true
      }
    ]
  }
}

output id string = account.id
output name string = account.name
output packageContainerUrl string = '${account.properties.primaryEndpoints.blob}${packageContainer}'
