"""Names the checks of `status`, so that an operator can leave out one that cannot run."""

LOGS = "logs"
HEALTH = "health"
QUEUES = "queues"
"""What waits in queues, subscriptions and poison queues."""
HUBS = "hubs"
SCHEDULES = "schedules"
"""Whether the host runs each timer on time."""

CHECKS = (LOGS, HEALTH, QUEUES, HUBS, SCHEDULES, "dead-letters", "parked", "effects", "sessions", "outbox")
"""The last five are named after the commands that list their items."""
