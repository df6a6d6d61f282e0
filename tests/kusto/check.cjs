// Checks the syntax, names and types of KQL queries with Microsoft's language service.
// Reads JSON from standard input: {scopes: {scope: {table: columns}}, queries: {name: {scope, text}}}.
// A scope is the set of tables that a query may use. Prints JSON: {name: {errors, columns}}.
require('@kusto/language-service-next/bridge');
require('@kusto/language-service-next/Kusto.Language.Bridge');
const {GlobalState, KustoCode, Symbols} = Kusto.Language;

const toArray = items => Array.from({length: items ? items.Count : 0}, (_, index) => items.getItem(index));
const mapValues = (object, change) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, change(value)]));

const input = JSON.parse(require('fs').readFileSync(0, 'utf8'));
const scopes = mapValues(input.scopes, tables => GlobalState.Default.WithDatabase(new Symbols.DatabaseSymbol.ctor(
  'db', Object.entries(tables).map(([name, columns]) => Symbols.TableSymbol.From(`(${columns})`).WithName(name)))));

console.log(JSON.stringify(mapValues(input.queries, ({scope, text}) => {
  const code = KustoCode.ParseAndAnalyze(text, scopes[scope]);
  return {
    errors: toArray(code.GetDiagnostics()).map(
      found => `${found.Code} line ${text.slice(0, found.Start).split('\n').length}: ${found.Message}`),
    columns: Object.fromEntries(toArray(code.ResultType?.Columns).map(column => [column.Name, column.Type.Name])),
  };
})));
