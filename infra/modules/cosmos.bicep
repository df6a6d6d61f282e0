// Creates the Cosmos DB account, database and containers. Deduplication markers are stored in the same containers as
// the business documents, so that one transactional batch can write both.
param name string
param databaseName string
@description('The containers in topology.json, as returned by items().')
param containers array
@description('Name of the lease container for the change feed triggers. It is created here because the identity of the app cannot create containers.')
param leaseContainer string
@description('Whether to create the lease container. It is needed only if the app publishes messages, which are sent from the change feed.')
param withLeases bool
@description('Autoscale maximum in RU/s, shared by all containers, or 0 for serverless.')
param maxThroughput int
@description('If true, replicas are spread across availability zones, so the account survives an outage of one zone.')
param zoneRedundant bool
@description('If true, the account cannot be deleted until its resource lock is removed.')
param lock bool
@description('Resource id of the Log Analytics workspace for control plane logs and RU consumption by partition key. Individual requests are not logged, because that log would be as large as the documents.')
param workspaceId string
param privateNetworking bool
param location string
param tags object

// The partition key paths of each container. topology.json separates the paths of a hierarchical key with commas and
// adds ':number' to a numeric path, as in '/tenantId,/userId:number'. Cosmos DB needs the paths without that suffix.
var keyPaths = toObject(containers, entry => entry.key, entry => split(replace(entry.value.partitionKeyPath, ':number', ''), ','))

// checkov's CKV_AZURE_101 fails on purpose: the account is public unless PRIVATE_NETWORKING is set, but it accepts no keys.
resource account 'Microsoft.DocumentDB/databaseAccounts@2025-04-15' = {
  name: name
  location: location
  tags: tags
  kind: 'GlobalDocumentDB'
  properties: {
    databaseAccountOfferType: 'Standard'
    // Use a single write region. With two, each region could commit a copy of the same message.
    enableMultipleWriteLocations: false
    locations: [
      {
        locationName: location
        failoverPriority: 0
        isZoneRedundant: zoneRedundant
      }
    ]
    // Use Strong consistency, so that each app instance can read what another has just committed. In a single region,
    // the only extra cost is that reads take twice the RU.
    consistencyPolicy: { defaultConsistencyLevel: 'Strong' }
    capabilities: maxThroughput == 0 ? [{ name: 'EnableServerless' }] : []
    disableLocalAuth: true
    disableKeyBasedMetadataWriteAccess: true
    minimalTlsVersion: 'Tls12'
    publicNetworkAccess: privateNetworking ? 'Disabled' : 'Enabled'
    // A point-in-time restore creates a new account in which markers and documents are consistent with each other.
    // Markers whose TTL has passed by then expire immediately, so their messages are no longer deduplicated.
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

// Cosmos DB can throttle a deployment that creates many containers at once.
@batchSize(4)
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
      // -1 enables TTL without a default value, so business documents never expire. Each marker sets its own ttl.
      defaultTtl: entry.value.?defaultTtl ?? -1
      // Index only the partition key and the paths listed in topology.json, because every indexed path adds to the cost
      // of each write. Cosmos DB always indexes id, but not the partition key (see "Indexing policies in Azure Cosmos
      // DB" on Microsoft Learn).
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
      // Enable TTL. The change feed processor writes a lock document while it creates the first leases, and relies on
      // TTL to expire that document.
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
        // This log has a billed row for each key and second. Turn it on only while you look for a hot partition.
        category: 'PartitionKeyRUConsumption'
        enabled: false
      }
    ]
  }
}

resource deleteLock 'Microsoft.Authorization/locks@2020-05-01' = if (lock) {
  scope: account
  name: 'kept'
  properties: {
    level: 'CanNotDelete'
    notes: 'Deleting this account deletes the documents, and messages can be processed again. If you remove this lock, restore it with azd provision --no-state.'
  }
}

output id string = account.id
output name string = account.name
output endpoint string = account.properties.documentEndpoint
