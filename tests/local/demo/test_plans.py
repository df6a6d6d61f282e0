"""What the checks assume of the plans holds for any parameters."""

from hypothesis import given, settings
from hypothesis import strategies as st

from local.demo.messages import Outcome
from local.demo.parameters import Parameters
from local.demo.scenarios import plan_scenarios
from local.demo.scenarios.orders import Orders
from local.demo.scenarios.stock import Stock

any_parameters = st.builds(
    Parameters,
    orders=st.integers(1, 40),
    duplicates=st.floats(0, 1),
    crashes=st.integers(0, 6),
    events=st.integers(0, 400),
    seed=st.integers(0, 10**6),
).filter(lambda parameters: not list(parameters.errors()))


def test_the_seed_decides_the_plan_of_every_scenario():
    first, same, other = (plan_scenarios(Parameters(seed=seed)) for seed in (1, 1, 2))
    for one, two, three in zip(first, same, other, strict=True):
        assert vars(one) == vars(two) != vars(three)


def test_the_default_plan_has_every_outcome():
    events = [event for batch in Stock(Parameters()).batches for event in batch]
    assert {event.outcome for event in events} == set(Outcome) - {Outcome.DROPPED}
    assert set(Orders(Parameters()).outcomes) == set(Outcome) - {Outcome.TOO_LARGE}


@settings(deadline=None)
@given(any_parameters)
def test_an_id_recurs_within_the_detection_window_only_to_be_dropped(parameters):
    orders = Orders(parameters)
    assert len(orders.waves) == parameters.crashes + 1
    bodies = {}
    for wave in orders.waves:
        assert wave.held.message() in wave.messages
        for message in wave.messages:
            assert (message.id in bodies) == (message.outcome is Outcome.DROPPED)
            bodies[message.id] = message.body
    for message in orders.late:
        assert message.body != bodies.pop(message.id)


@settings(deadline=None)
@given(any_parameters)
def test_a_repeated_event_follows_its_original_and_every_kill_has_a_commit(parameters):
    stock = Stock(parameters)
    assert sum(map(len, stock.batches)) == parameters.events
    originals = {}
    for batch in stock.batches:
        assert len({event.partition_key for event in batch}) == 1
        for event in batch:
            if event.outcome is Outcome.PROCESSED:
                assert originals.setdefault(event.id, event) is event
            elif event.outcome in (Outcome.ABSORBED, Outcome.FINGERPRINT_MISMATCH):
                assert event.partition_key == originals[event.id].partition_key
                assert event.body != originals[event.id].body
    assert list(stock.moments.values()) == (["before", "after"] * 3)[: stock.kills]
    for position in stock.moments:
        assert Outcome.PROCESSED in {event.outcome for event in stock.batches[position]}
