"""Which partition each session's messages have."""

import json

_PARTITIONS = {
    "equal": lambda number: f"s{number}",
    "one to one": lambda number: str(number),
    "tenants": lambda number: ("acme", "birch")[number % 2],
    "constant": lambda _: "all",
    "named after a session": lambda _: "s1",
    "hierarchical": lambda number: ["acme", f"s{number}"],
    "hierarchical tenants": lambda number: ["acme", ("north", "south")[number % 2]],
}
LAYOUTS = tuple(_PARTITIONS)
SHARED = ("tenants", "constant", "named after a session", "hierarchical tenants")


class Layout:
    def __init__(self, kind, count):
        values = {f"s{number}": _PARTITIONS[kind](number) for number in range(count)}
        self.partition_key = "tenant,unit" if kind.startswith("hierarchical") else "session"
        self.partitions = {session: _text(value) for session, value in values.items()}
        self.in_partition_key = {session for session, value in values.items() if session in (value, value[-1])}
        """The sessions that have no document of their own."""

    def sessions_in(self, partition):
        return [session for session, own in self.partitions.items() if own == partition]

    def prefix_of(self, session):
        """Return what makes a session's identities unique in its partition. Other partitions use the same ones."""
        rank = self.sessions_in(self.partitions[session]).index(session)
        return f"r{rank}" if rank else ""

    def named(self, name):
        """Return the sessions that a command's argument stands for."""
        partition, _, session = name.partition(":")[2].partition("/")
        return [session] if session else self.sessions_in(partition)


def _text(value):
    return value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
