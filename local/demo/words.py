"""Counts in the output of a run."""


def counted(number: int, one: str, several: str | None = None) -> str:
    """`1 crash`, `2 crashes`: the number with its word; the plural is `one` with an s unless told otherwise."""
    return f"{number} {one if number == 1 else several or f'{one}s'}"
