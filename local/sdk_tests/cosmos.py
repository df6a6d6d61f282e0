"""azure-cosmos: a database for each file.

Some of its tests go to https://localhost:8081 whatever they are told, and do not check that host's certificate:
SUITE_OVER_HTTPS serves there, and holds the files that have such tests.

The tests expect the short continuation tokens of a small container.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from local.cosmos import Cosmos
from local.cosmos.__main__ import DEFAULT_PORT as EMULATOR_PORT

from .certificate import self_signed
from .suite import ROOM, Suite


@asynccontextmanager
async def _serving() -> AsyncIterator[Mapping[str, str]]:
    async with Cosmos.serving(token_kb=0) as running:
        yield _environment(running)


@asynccontextmanager
async def _serving_over_https() -> AsyncIterator[Mapping[str, str]]:
    async with Cosmos.serving(port=EMULATOR_PORT, tls=self_signed(), token_kb=0) as running:
        yield _environment(running)


def _environment(running: Cosmos) -> Mapping[str, str]:
    return {"ACCOUNT_HOST": running.endpoint, "ACCOUNT_KEY": running.key}


SUITE = Suite(
    package="azure-cosmos",
    expectations=ROOM / "expectations" / "cosmos.toml",
    stubs=ROOM / "stubs" / "cosmos",
    pytest_options=(),
    test_deadline_seconds=120,
    serving=_serving,
)
SUITE_OVER_HTTPS = Suite(
    package="azure-cosmos",
    expectations=ROOM / "expectations" / "cosmos_https.toml",
    stubs=ROOM / "stubs" / "cosmos",
    pytest_options=(),
    test_deadline_seconds=120,
    serving=_serving_over_https,
)
