#!/bin/sh
# Gives the billing service a subscription in your namespace. Select the namespace's Azure subscription with
# `az account set`, and export these variables:
#
#   NAMESPACE_ID  the namespace's resource id
#   APP_ID        the object id of the app's managed identity, which is in the request
#   OPERATORS_ID  the object id of the other team's group of operators
#
# Do not add the subscription to your own topology.json. Your provisioning leaves unlisted entities alone.
#
# If the subscription exists, use `subscription update`, because deleting it would delete its messages. A shorter time
# to live can turn older messages into dead letters.
#
# $Default is deleted last, because a subscription stores no message that its rules do not select. Azure may already
# have removed that rule, so the last command may not find it.

group=$(echo "$NAMESPACE_ID" | cut -d/ -f5)
topic() {
  az servicebus topic "$@" --resource-group "$group" --namespace-name "${NAMESPACE_ID##*/}" --topic-name shop-events
}
assign() {
  az role assignment create --assignee-object-id "$1" --assignee-principal-type "$2" \
    --role "Azure Service Bus Data $3" --scope "$NAMESPACE_ID/topics/$4"
}

topic subscription create --name billing --max-delivery-count 100 \
  --enable-dead-lettering-on-message-expiration true --default-message-time-to-live P7D &&
  topic subscription rule create --subscription-name billing --name Refunded-117f6a7c \
    --filter-type CorrelationFilter --label Refunded &&
  topic subscription rule create --subscription-name billing --name topology-no-subject \
    --filter-sql-expression "sys.Label IS NULL OR sys.Label = ''" &&
  assign "$APP_ID" ServicePrincipal Owner shop-events/subscriptions/billing &&
  assign "$OPERATORS_ID" Group Receiver shop-events/subscriptions/billing &&
  assign "$OPERATORS_ID" Group Sender shop-events &&
  topic subscription rule delete --subscription-name billing --name '$Default'
