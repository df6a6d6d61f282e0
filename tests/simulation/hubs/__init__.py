"""Generated batches of an event hub, in which several of the app's functions fail at once.

They run through the real decorator, transport, retry policy and telemetry. The database can be down or lose responses,
and a new worker can take over between two invocations. Some events can be identified only after an earlier one has
committed. Each event must be applied once and in order, unless its rejection was logged and counted. No worker dies
within an invocation, and only one reads the hub partition.
"""
