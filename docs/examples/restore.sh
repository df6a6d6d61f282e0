#!/bin/sh
# The Azure commands for restoring an app's Cosmos DB account to an earlier time. docs/recovery.md says when to run
# each step. Run this script in the app's folder. Write times in UTC, such as 2027-01-09T08:00:00Z.
set -eu

usage() {
    cat >&2 <<'END'
Usage: sh restore.sh STEP ARGUMENTS
  account     GROUP OLD_ACCOUNT NEW_ACCOUNT REGION TIME [OPTIONS OF az cosmosdb restore]
  copy-roles  GROUP OLD_ACCOUNT NEW_ACCOUNT
  switch      GROUP NEW_ACCOUNT
  find-keys   GROUP APPLICATION_INSIGHTS ONCE_NAME processed|duplicate FROM_TIME UNTIL_TIME
  free-keys   SETTINGS_FILE ONCE_NAME KEYS_FILE
END
    exit 2
}

# Restores into a new account, with key authentication off, as the templates have it.
restore_account() {
    [ $# -ge 5 ] || usage
    group=$1 old=$2 new=$3 region=$4 time=$5
    shift 5

    az cosmosdb restore --resource-group "$group" --account-name "$old" --target-database-account-name "$new" \
        --location "$region" --restore-timestamp "$time" --disable-local-auth true "$@"
}

# A restored account has no role assignments, so the app and the operators could not use it.
copy_roles() {
    [ $# -eq 3 ] || usage
    group=$1 old=$2 new=$3

    assignments=$(az cosmosdb sql role assignment list --resource-group "$group" --account-name "$old" \
        --query "[].[principalId, roleDefinitionId, scope]" --output tsv)
    echo "$assignments" | while read -r principal role scope; do
        # The role and the scope begin with the old account's resource id, so only their ends are kept.
        az cosmosdb sql role assignment create --resource-group "$group" --account-name "$new" \
            --scope "/$(echo "$scope" | cut -d/ -f10-)" --principal-id "$principal" --role-definition-id "${role##*/}"
    done
}

# Sets the azd variable that topology.json must name for CosmosConnection__accountEndpoint.
switch_account() {
    [ $# -eq 2 ] || usage
    group=$1 new=$2

    endpoint=$(az cosmosdb show --resource-group "$group" --name "$new" --query documentEndpoint --output tsv)
    azd env set COSMOS_ENDPOINT "$endpoint"
}

# Prints the keys that a `once` function has logged with this outcome, up to 30 days ago.
find_keys() {
    [ $# -eq 6 ] || usage
    group=$1 insights=$2 name=$3 outcome=$4 from=$5 until=$6
    query="traces
| where timestamp between (datetime($from) .. datetime($until))
| where message startswith '$name: $outcome '
| distinct key = extract(@'\(key ([0-9a-f]{40}), attempt \d+\)$', 1, message)"

    # Without the extension, the query would print its offer to install it among the keys.
    az extension add --name application-insights >&2
    az monitor app-insights query --resource-group "$group" --app "$insights" --offset 30d \
        --analytics-query "$query" --query "tables[0].rows" --output tsv
}

# Records that the work of these keys was not done, so that their messages run again.
free_keys() {
    [ $# -eq 3 ] || usage
    export SETTINGS="$1" NAME="$2"

    # shellcheck disable=SC2016 # The inner shell expands the variables.
    xargs -r -n 1000 sh -c 'idempotent-consumers effects resolve "$@" "$NAME" --not-done --correct \
        --why "Lost in the restore." --settings "$SETTINGS"' sh <"$3"
}

[ $# -ge 1 ] || usage
step=$1
shift
case $step in
    account) restore_account "$@" ;;
    copy-roles) copy_roles "$@" ;;
    switch) switch_account "$@" ;;
    find-keys) find_keys "$@" ;;
    free-keys) free_keys "$@" ;;
    *) usage ;;
esac
