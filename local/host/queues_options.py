"""`extensions.queues` of host.json (source: `QueuesOptions.cs` of the Storage queues extension 5.x)."""

from dataclasses import dataclass
from datetime import timedelta

from .errors import HostError
from .sections import Section

SHORTEST_POLL = timedelta(milliseconds=100)
_LARGEST_BATCH = 32
_LONGEST_INVISIBILITY = timedelta(days=7)


@dataclass(frozen=True, slots=True)
class QueuesOptions:
    """The defaults are those of an instance with one core."""

    batch_size: int = 16
    new_batch_threshold: int = 8
    """The next batch is fetched when no more than this many messages are in progress."""
    max_dequeue_count: int = 5
    visibility_timeout: timedelta = timedelta()
    """The delay after a failed attempt. It does not apply while the function runs."""
    max_polling_interval: timedelta = timedelta(seconds=2)
    """The default of Core Tools. In Azure it is one minute."""
    base64: bool = True

    @staticmethod
    def read(section: Section) -> "QueuesOptions":
        """Raises HostError for a value that the extension or the service refuses."""
        default = QueuesOptions()
        batch_size = section.number("batchSize", default.batch_size)
        encoding = section.text("messageEncoding", "base64").lower()
        options = QueuesOptions(
            batch_size=batch_size,
            new_batch_threshold=section.number("newBatchThreshold", batch_size // 2),
            max_dequeue_count=section.number("maxDequeueCount", default.max_dequeue_count),
            visibility_timeout=section.duration("visibilityTimeout", default.visibility_timeout),
            max_polling_interval=section.duration("maxPollingInterval", default.max_polling_interval),
            base64=encoding == "base64",
        )
        rules = {
            f"batchSize must be from 1 to {_LARGEST_BATCH}": 1 <= batch_size <= _LARGEST_BATCH,
            "newBatchThreshold must not be negative": options.new_batch_threshold >= 0,
            "maxDequeueCount must be at least 1": options.max_dequeue_count >= 1,
            "visibilityTimeout must not exceed seven days": options.visibility_timeout <= _LONGEST_INVISIBILITY,
            "maxPollingInterval must be at least 00:00:00.1": options.max_polling_interval >= SHORTEST_POLL,
            'messageEncoding must be "base64" or "none"': encoding in ("base64", "none"),
        }
        if broken := [rule for rule, holds in rules.items() if not holds]:
            raise HostError(f"extensions.queues in host.json: {'; '.join(broken)}")
        return options
