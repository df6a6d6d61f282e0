// The account, its database and its containers: markers and documents, side by side.
param name string
param databaseName string
@description('Containers of topology.json as key and value.')
param containers array
@description('Where the Functions host keeps how far it has read the change feeds. Its identity may not make containers.')
param leaseContainer string
@description('False: the app has no outbox, so it reads no change feed.')
param withLeases bool
@description('0: serverless. Otherwise the upper end of the autoscale that all containers share.')
param maxThroughput int
@description('Spread over the zones of the region.')
param zoneRedundant bool
@description('True: cannot be deleted before the lock is taken away.')
param lock bool
@description('Of Log Analytics: who changed the account, and which partition keys cost most. Not each request: that would be as much data as the documents.')
param workspaceId string
param privateNetworking bool
param location string
param tags object

// A partition key is one path, or several for a hierarchical key: '/tenantId,/userId:number'.
var keyPaths = toObject(containers, entry => entry.key, entry => split(replace(entry.value.partitionKeyPath, ':number', ''), ','))

resource account 'Microsoft.DocumentDB/databaseAccounts@2025-04-15' = {
  name: name
  location: location
  tags: tags
  kind: 'GlobalDocumentDB'
  properties: {
    databaseAccountOfferType: 'Standard'
    // One region that takes writes: with two, both could accept the first copy of a message.
    enableMultipleWriteLocations: false
    locations: [
      {
        locationName: location
        failoverPriority: 0
        isZoneRedundant: zoneRedundant
      }
    ]
    // Strong: an instance must read what another instance committed. In one region only reads cost more (twice the RU).
    consistencyPolicy: { defaultConsistencyLevel: 'Strong' }
    capabilities: maxThroughput == 0 ? [{ name: 'EnableServerless' }] : []
    disableLocalAuth: true
    disableKeyBasedMetadataWriteAccess: true
    minimalTlsVersion: 'Tls12'
    publicNetworkAccess: privateNetworking ? 'Disabled' : 'Enabled'
    // A restore to a point in time makes a new account, where a marker is together with its documents again. Markers
    // that were older than their time to live by then are gone at once, and with them the promise for their messages.
    backupPolicy: {
      type: 'Continuous'
      continuousModeProperties: { tier: 'Continuous7Days' }
    }
  }
}

resource database 'Microsoft.DocumentDB/databaseAccounts/sqlDatabases@2025-04-15' = {
  parent: account
  name: databaseName
  properties: {
    resource: { id: databaseName }
    options: maxThroughput == 0 ? {} : { autoscaleSettings: { maxThroughput: maxThroughput } }
  }
}

resource container 'Microsoft.DocumentDB/databaseAccounts/sqlDatabases/containers@2025-04-15' = [for entry in containers: {
  parent: database
  name: entry.key
  properties: {
    resource: {
      id: entry.key
      partitionKey: {
        paths: keyPaths[entry.key]
        kind: length(keyPaths[entry.key]) > 1 ? 'MultiHash' : 'Hash'
        version: 2
      }
      // On, without a default: markers bring their own time to live, documents stay.
      defaultTtl: -1
      // Queries ask for ids within a partition, and for what the topology names. Ids are always indexed, the partition
      // key is not by itself ("Indexing policies in Azure Cosmos DB"); every further path would be paid for with each write.
      indexingPolicy: {
        indexingMode: 'consistent'
        automatic: true
        includedPaths: [for path in filter(union(map(keyPaths[entry.key], key => '${key}/?'), entry.value.?indexedPaths ?? []), one => one != '/id/?'): { path: path }]
        excludedPaths: [{ path: '/*' }]
      }
    }
  }
}]

resource leases 'Microsoft.DocumentDB/databaseAccounts/sqlDatabases/containers@2025-04-15' = if (withLeases) {
  parent: database
  name: leaseContainer
  properties: {
    resource: {
      id: leaseContainer
      partitionKey: {
        paths: ['/id']
        kind: 'Hash'
        version: 2
      }
      // The lock of the instance that makes the first leases lets go by its time to live.
      defaultTtl: -1
    }
  }
}

resource diagnostics 'Microsoft.Insights/diagnosticSettings@2021-05-01-preview' = {
  scope: account
  name: 'to-workspace'
  properties: {
    workspaceId: workspaceId
    logs: [
      {
        category: 'ControlPlaneRequests'
        enabled: true
      }
      {
        category: 'PartitionKeyRUConsumption'
        enabled: true
      }
    ]
  }
}

resource kept 'Microsoft.Authorization/locks@2020-05-01' = if (lock) {
  scope: account
  name: 'kept'
  properties: {
    level: 'CanNotDelete'
    notes: 'Markers and business documents: what is deleted here was never processed.'
  }
}

output id string = account.id
output name string = account.name
output endpoint string = account.properties.documentEndpoint
