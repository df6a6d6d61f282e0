"""Connects the triggers to the core. Each turns what the host passes into a `Delivery`, and acts on the outcome.

The triggers are `service_bus`, `event_hubs`, `webhooks`, `http` and `http_resource`. The other modules are their parts,
and `event_formats` is below them all. Timers have a package of their own.
"""
