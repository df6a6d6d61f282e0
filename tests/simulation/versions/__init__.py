"""Generated traffic with plain versions, strict versions or the latest state, on a queue, sessions or an event hub.

It runs through the real decorators, transports and retry policy. Producers count from 0, 1 or a large number, resend
messages under new ids, give two messages one version, and send late or never. Several orders share a tenant's
partition, and two tenants use the same order ids. An order can have more versions than the function has slots.

Every `Stale` and every rejection needs a reason, and strict versions that arrive in order must flow. Commits can lose
their responses, but no worker dies, and no operator acts.
"""
