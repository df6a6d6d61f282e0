"""Tests the client that settles Service Bus messages, over real gRPC against a fake of the host's service."""

import subprocess
import sys

import pytest

from local.host.settlement import messages as host_messages
from shared.transports.settlement import Settlement, SettlementError, address_in
from shared.transports.settlement_messages import dead_letter_request
from tests.support.examples import LOCK_TOKEN
from tests.support.proxy import refusing_proxy
from tests.support.settlement_service import client_of, serving


async def test_a_message_is_completed_by_its_lock_token() -> None:
    async with serving() as service, client_of(service) as settlement:
        await settlement.complete(LOCK_TOKEN)
        assert service.settled == [("complete",)]
        assert not service.locked


async def test_settlement_ignores_a_proxy(monkeypatch) -> None:
    with refusing_proxy() as (url, requests):
        monkeypatch.setenv("https_proxy", url)
        monkeypatch.delenv("no_proxy", raising=False)
        async with serving() as service, client_of(service) as settlement:
            await settlement.complete(LOCK_TOKEN)
    assert requests == []


async def test_a_message_is_dead_lettered_with_reason_and_description() -> None:
    async with serving() as service, client_of(service) as settlement:
        await settlement.dead_letter(LOCK_TOKEN, "Malformed", "orderId: Größe fehlt")
        assert service.settled == [("dead_letter", "Malformed", "orderId: Größe fehlt")]


async def test_an_unknown_lock_token_raises_settlement_error() -> None:
    async with serving() as service, client_of(service) as settlement:
        await settlement.complete(LOCK_TOKEN)
        with pytest.raises(SettlementError, match=r"Complete failed: FAILED_PRECONDITION .* not found"):
            await settlement.complete(LOCK_TOKEN)


async def test_a_call_to_a_hanging_host_times_out() -> None:
    async with serving() as service, client_of(service, deadline=0.05) as settlement:
        service.hangs = True
        with pytest.raises(SettlementError, match="Deadletter failed: DEADLINE_EXCEEDED"):
            await settlement.dead_letter(LOCK_TOKEN, "Malformed", "")


async def test_a_refused_connection_raises_settlement_error() -> None:
    async with serving() as service:
        address = service.address
    settlement = Settlement(address)
    try:
        with pytest.raises(SettlementError, match="Complete failed: UNAVAILABLE"):
            await settlement.complete(LOCK_TOKEN)
    finally:
        await settlement.close()


def test_the_address_is_read_from_the_workers_command_line() -> None:
    line = "--host 127.0.0.1 --port 50821 --workerId w --requestId r --grpcMaxMessageLength 2147483647"
    more = "--functions-uri http://127.0.0.1:50821/ --functions-grpc-max-message-length 2147483647"
    assert address_in(f"{line} {more}".split()) == "127.0.0.1:50821"


@pytest.mark.parametrize("line", ["", "--host 127.0.0.1", "--port 1", "--functions-uri nowhere"])
def test_a_command_line_without_a_host_address_raises(line: str) -> None:
    with pytest.raises(SettlementError, match="--host and --port"):
        address_in(line.split())


@pytest.mark.parametrize("older", ["", "--host 127.0.0.1 --port 1"])
def test_functions_uri_is_preferred(older: str) -> None:
    assert address_in(f"{older} --functions-uri http://127.0.0.1:50821/".split()) == "127.0.0.1:50821"


@pytest.mark.parametrize("length", [0, 62, 63, 64, 2048, 9000])
def test_protobuf_reads_the_requests_that_are_encoded_by_hand(length: int) -> None:
    request = host_messages.request_parsers()["Deadletter"](dead_letter_request(LOCK_TOKEN, "Malformed", "é" * length))
    assert (request.locktoken, request.deadletterReason.value) == (LOCK_TOKEN, "Malformed")
    assert request.deadletterErrorDescription.value == "é" * length


def test_the_client_does_not_import_protobuf() -> None:
    """The Functions worker loads its own copy of protobuf, and importing a second copy can crash the process."""
    code = "import sys, shared.transports.settlement; sys.exit('google.protobuf' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0  # noqa: S603
