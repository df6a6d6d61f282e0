"""No read that was not awaited counts as a document, in any function that the library calls."""

import asyncio
import gc
import inspect
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from itertools import product
from typing import TypeAliasType, get_args, get_origin, get_type_hints, is_typeddict

import pytest

from shared import Duplicate, Effect, LikelyMistake, Processed, Refused, Superseded, UnitOfWork, Versions
from shared.app import DeclarationError, IdempotentApp, options
from shared.app.decorators import ConsumerApi
from shared.testing import Harness

from .app_functions import LOOP, NEVER_COUNTS, ROWS, SELECTOR, THREAD, consumer, handler, route

# Python cannot even issue that warning if it collects the coroutine while a named tuple is created.
pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited", "ignore:Exception ignored .*coroutine")
FUNCTIONS = [
    pytest.param(row, is_async, runs, id=f"{row}, {'async def' if is_async else 'def'}")
    for row in ROWS
    for is_async, runs in ((False, row.as_def), (True, row.as_async))
]
CHECKS = ("caller", "verify", "handshake", "once.caller")
READS = (
    lambda store, id: store.read("t1", id),
    lambda store, id: store.find("t1", {"id": id}),
    lambda store, id: store.page("t1", {"id": id}, order_by="id"),
)


@pytest.fixture(scope="module", autouse=True)
def collect_coroutines():
    """An async selector is never awaited. Its warning must not reach the tests of another module."""
    yield
    gc.collect()


def has_found(result):
    return bool(getattr(result, "documents", result))


async def run(row, is_async, act, tries=1):
    """Let the row's function call `act(store)`. Return True if its request or message succeeds, or else the failure."""
    app = IdempotentApp(database="shop")
    teams = app.container("teams", partition_key="/team")

    def returning(result):
        def blocking(*_):
            act(teams.store)
            return result

        async def awaiting(*_):
            acting = act(teams.store)
            if inspect.iscoroutine(acting):
                await acting
            return result

        return awaiting if is_async else blocking

    try:
        step = row.declare(app, teams, returning)
        harness = Harness(app, real_effects=True, settings={"Name": "1"})
        await harness.seed("teams", "t1", {"id": "member"})
        for _ in range(tries - 1):
            with suppress(Exception):
                await step(harness)
        result = await step(harness)
    except Exception as error:  # noqa: BLE001
        return error

    result = result[0] if isinstance(result, list) else result
    has_succeeded = isinstance(result, Processed | Duplicate) or getattr(result, "status_code", 500) < 400
    return True if has_succeeded and not harness.rejected() else result


def causes(error):
    return f"{error} {causes(error.__cause__)}" if isinstance(error, Exception) else ""


@pytest.mark.parametrize(("row", "is_async", "runs"), FUNCTIONS)
async def test_a_function_that_does_nothing_succeeds_unless_its_form_never_counts(row, is_async, runs):
    assert (await run(row, is_async, lambda _: None) is True) == (runs is not NEVER_COUNTS)


@pytest.mark.parametrize(("row", "is_async", "runs"), FUNCTIONS)
async def test_a_read_without_await_blocks_or_fails(row, is_async, runs):
    for read, id in product(READS, ("member", "stranger")):
        results = []
        outcome = await run(row, is_async, lambda store: results.append(read(store, id)))  # noqa: B023

        if runs is THREAD:
            assert outcome is True
            assert set(map(has_found, results)) == {id == "member"}
        else:
            assert outcome is not True
        if runs is LOOP:
            assert "was not awaited" in causes(outcome)
        if runs is SELECTOR:
            assert "cannot use a container's `store`" in causes(outcome)


@pytest.mark.parametrize(("row", "is_async", "runs"), [each for each in FUNCTIONS if each.values[1:] == (True, LOOP)])
async def test_an_awaited_read_gives_the_document(row, is_async, runs):
    for read, id in product(READS, ("member", "stranger")):
        results = []

        async def act(store):
            results.append(await read(store, id))  # noqa: B023

        assert await run(row, is_async, act) is True
        assert set(map(has_found, results)) == {id == "member"}


@pytest.mark.parametrize(("row", "is_async", "runs"), FUNCTIONS)
async def test_only_a_function_in_a_thread_can_make_a_blocking_call(row, is_async, runs):
    def block(_store):
        asyncio.run(asyncio.sleep(0))  # Python refuses this call on an event loop.

    assert (await run(row, is_async, block) is True) == (runs is THREAD)


@pytest.mark.parametrize(("row", "is_async", "runs"), FUNCTIONS)
async def test_an_exception_fails_the_request_or_message(row, is_async, runs):
    assert await run(row, is_async, lambda _: {}["bug"]) is not True


@pytest.mark.parametrize(
    ("row", "is_async", "runs"),
    [each for each in FUNCTIONS if each.values[0].option in CHECKS and each.values[2] is not NEVER_COUNTS],
)
async def test_a_check_that_does_not_await_its_own_helper_admits_nobody(row, is_async, runs):
    async def is_member():
        return False

    assert "is_member(...) was not awaited" in causes(await run(row, is_async, lambda _: bool(is_member())))


@pytest.mark.parametrize(("row", "is_async", "runs"), [each for each in FUNCTIONS if each.values[1:] == (True, LOOP)])
async def test_what_follows_an_unawaited_read_is_not_recorded_for_the_retry(row, is_async, runs):
    tries = 1 if row.option == "dependency.close" else 2
    assert await run(row, is_async, lambda store: [store.read("t1", "stranger")], tries) is not True


@pytest.mark.parametrize("row", [row for row in ROWS if row.option == "dependency.factory"], ids=str)
async def test_a_dependency_is_not_kept_after_an_unawaited_read(row):
    outcome = await run(row, False, lambda store: [store.read("t1", "stranger")], tries=2)
    assert (outcome is True) == (row.as_def is THREAD)


@pytest.mark.parametrize("in_thread", [False, True])
async def test_a_function_under_once_does_not_run_after_an_unawaited_read_of_its_caller(in_thread):
    app = IdempotentApp(database="shop")
    teams = app.container("teams", partition_key="/team")
    calls = []

    async def is_member():
        return teams.store.read("t1", "stranger") is not None

    async def awaiting():
        calls.append("ran")

    async def on_loop(_):
        return await is_member() and "ann"

    function = (lambda: calls.append("ran")) if in_thread else awaiting
    send = route(app, function, caller=(lambda _: asyncio.run(is_member()) and "ann") if in_thread else on_loop)
    with pytest.raises(LikelyMistake, match="was not awaited"):
        await send(Harness(app))
    assert calls == []


async def test_a_function_under_once_does_not_run_after_an_unawaited_read_of_its_identity():
    app = IdempotentApp(database="shop")
    teams = app.container("teams", partition_key="/team")
    calls = []

    async def function():
        calls.append("ran")

    send = route(app, function, identity=lambda _: str(teams.store.read("t1", "stranger") is None))
    with pytest.raises(LikelyMistake, match="was not awaited"):
        await send(Harness(app))
    assert calls == []


async def test_a_check_is_not_blamed_for_a_coroutine_that_other_code_has_left_to_the_collector():
    cycle = [asyncio.sleep(0)]
    cycle.append(cycle)
    held = [cycle]
    del cycle

    row = next(row for row in ROWS if row.option == "caller")
    assert await run(row, True, lambda _: (held.clear(), gc.collect())) is True


async def test_a_check_finds_nothing_in_a_partition_that_cannot_exist():
    app = IdempotentApp(database="shop")
    teams = app.container("teams", partition_key="/team:number")

    def member(request):
        return teams.store.read(request.route_params["team"], "ann") and "ann"

    app.on_http("teams/{team}", container=teams, partition="team", caller=member)(handler())
    assert (await Harness(app).request("POST", "teams/abc", {})).status_code == 401


async def test_the_handler_sees_a_context_variable_that_a_check_in_a_thread_has_set():
    app = IdempotentApp(database="shop")
    role = ContextVar("role", default=None)
    seen = []

    function = handler(lambda: seen.append(role.get()))
    teams = app.container("teams", partition_key="/team")
    await consumer("http", app, teams, function, caller=lambda _: role.set("owner") and "ann")(Harness(app))
    assert seen == ["owner"]


def takes_function(hint, aliases=()):
    if isinstance(hint, TypeAliasType):
        return hint not in aliases and takes_function(hint.__value__, (*aliases, hint))
    return get_origin(hint) is Callable or any(takes_function(argument, aliases) for argument in get_args(hint))


def test_the_table_has_every_option_that_takes_a_function():
    methods = {name: method for name, method in vars(ConsumerApi).items() if not name.startswith("_")}
    owners = [("", kind) for kind in vars(options).values() if is_typeddict(kind)]
    owners += [("", UnitOfWork.effect), ("Effect.", Effect), ("Versions.", Versions)]
    owners += [(f"{name}.", method) for name, method in methods.items()]

    declared = {
        prefix + name
        for prefix, owner in owners
        for name, hint in get_type_hints(owner, localns={"T": object}).items()
        if name != "return" and takes_function(hint)
    }
    assert declared == {row.option for row in ROWS} - {""}


@pytest.mark.parametrize("option", ["setting.check", "resource.is_name"])
async def test_an_async_check_is_refused_because_it_would_accept_everything(option):
    row = next(row for row in ROWS if row.option == option)
    assert isinstance(await run(row, True, lambda _: None), DeclarationError)


async def in_handler(use):
    app = IdempotentApp(database="shop")
    teams = app.container("teams", partition_key="/team")
    send = consumer("queue", app, teams, handler(lambda: use(lambda: teams.store.read("t1", "stranger"))))
    return await send(Harness(app))


async def test_a_read_is_neither_true_nor_false_and_catching_that_does_not_help():
    admitted = []

    def check(read):
        with suppress(LikelyMistake):
            admitted.append(bool(read()))

    with pytest.raises(LikelyMistake, match="was not awaited"):
        await in_handler(check)
    assert admitted == []


async def test_an_attribute_of_a_read_names_the_missing_await():
    with pytest.raises(AttributeError, match="was not awaited"):
        await in_handler(lambda read: read().body)


@pytest.mark.parametrize(
    ("raised", "seen"), [(Refused, LikelyMistake), (Superseded, LikelyMistake), (KeyError, KeyError)]
)
async def test_a_decision_after_an_unawaited_read_does_not_count_but_a_bug_keeps_its_error(raised, seen):
    def decide(read):
        if read() is not None:
            raise raised("The name is taken.")

    with pytest.raises(seen):
        await in_handler(decide)


async def in_task_group(read):
    async with asyncio.TaskGroup() as group:
        group.create_task(read())


async def later(read):
    pending = read()
    await asyncio.sleep(0)
    await pending


async def left_to_a_task(read):
    asyncio.create_task(read())  # noqa: RUF006


async def cancelled(read):
    task = asyncio.create_task(read())
    task.cancel()
    await asyncio.wait([task])


async def if_it_is_a_coroutine(read):
    result = read()
    if inspect.iscoroutine(result):
        await result


async def closed(read):
    read().close()


@pytest.mark.parametrize(
    "use",
    [
        lambda read: asyncio.gather(*(read() for _ in range(3))),
        lambda read: asyncio.wait_for(read(), 5),
        lambda read: asyncio.shield(read()),
        in_task_group,
        later,
        left_to_a_task,
        cancelled,
        if_it_is_a_coroutine,
        closed,
    ],
)
async def test_every_way_to_start_a_read_is_accepted(use):
    assert isinstance(await in_handler(use), Processed)


async def test_a_function_that_a_test_calls_directly_is_checked_too():
    app = IdempotentApp(database="shop")
    teams = app.container("teams", partition_key="/team")

    async def is_member():
        return teams.store.read("t1", "stranger") is not None

    with pytest.raises(LikelyMistake, match="was not awaited"):
        await Harness(app).call(is_member)
