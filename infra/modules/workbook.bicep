// Creates the Application Insights workbook. Its layout and text are in workbook.json. Each query step (type 3) gets
// its query from the .kql file with the same name as the step.
param componentId string
@description('Names of the HTTP consumers. The workbook does not ask an operator to handle their rejected requests.')
param httpConsumers array
param location string
param tags object

var template = loadJsonContent('../workbook.json')
var queryStep = 3
var queries = {
  'charge-per-message': loadTextContent('../queries/workbook/charge-per-message.kql')
  claims: loadTextContent('../queries/workbook/claims.kql')
  'duplicates-by-cause': loadTextContent('../queries/workbook/duplicates-by-cause.kql')
  effects: loadTextContent('../queries/workbook/effects.kql')
  'event-lag': loadTextContent('../queries/workbook/event-lag.kql')
  latency: loadTextContent('../queries/workbook/latency.kql')
  'needs-a-person': loadTextContent('../queries/workbook/needs-a-person.kql')
  outbox: loadTextContent('../queries/workbook/outbox.kql')
  'outbox-lag': loadTextContent('../queries/workbook/outbox-lag.kql')
  'rejections-by-reason': loadTextContent('../queries/workbook/rejections-by-reason.kql')
  retries: loadTextContent('../queries/workbook/retries.kql')
  'store-answers': loadTextContent('../queries/workbook/store-answers.kql')
  traffic: loadTextContent('../queries/workbook/traffic.kql')
}
var content = {
  version: template.version
  items: map(template.items, item => item.type == queryStep ? union(item, { content: union(item.content, { query: replace(queries[item.name], 'httpConsumers = dynamic([])', 'httpConsumers = dynamic(${string(httpConsumers)})') }) }) : item)
  fallbackResourceIds: [componentId]
}

resource workbook 'Microsoft.Insights/workbooks@2023-06-01' = {
  name: guid(componentId, 'idempotent-consumers')
  location: location
  tags: tags
  kind: 'shared'
  properties: {
    category: 'workbook'
    displayName: 'Idempotent consumers'
    sourceId: componentId
    serializedData: string(content)
  }
}
