"""Sends the outbox's messages to their brokers, and marks them as sent.

`feed` passes changed documents to `relay`, which also starts the `sweeper`. Both send through `rounds`. At the bottom
is the interface `sender`, which `service_bus` and `event_hubs` implement.
"""
