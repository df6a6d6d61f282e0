"""Names the checks of `status`, so that an operator can leave out one that cannot run."""

LOGS = "logs"
HEALTH = "health"
QUEUES = "queues"
"""What waits in queues, subscriptions and poison queues."""
HUBS = "hubs"
SCHEDULES = "schedules"
"""Whether each timer runs on time, and finishes its steps."""

CHECKS = (LOGS, HEALTH, QUEUES, HUBS, SCHEDULES, "dead-letters", "parked", "effects", "sessions", "outbox")
"""The last five are named after the commands that list their items."""
