"""`dev` and `Harness` take the first matching route by function name, and a route that gets no request is refused."""

from itertools import combinations, product
from types import SimpleNamespace
from urllib.parse import unquote

import azure.functions as func
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from local.host.listeners.http import HttpRoute, loaded_routes
from shared.app import DeclarationError, IdempotentApp
from shared.host_rules.routes import InvalidRoute, Route, parse_template
from shared.testing import Harness

PLAIN_SEGMENTS = ("new", "NEW", "7", "{P}", "{P:int}", "{P?}", "{*P}")
SEGMENTS = (*PLAIN_SEGMENTS, "{P:int:min(5)}", "{P:alpha}", "{P:int?}", "{P=7}", "{P:int=new}", "{*P:int}", "{P}.pdf")
SEGMENTS += ("{P}.{Pe?}", "v{P:int}", "{P:datetime}", "{P:regex(^n)}")
WORDS = ("new", "7", "1", "x", "x.pdf", "v1")
PATHS = ["/" + "/".join(words) for length in range(4) for words in product(WORDS, repeat=length)]
METHODS = st.frozensets(st.sampled_from(["GET", "POST"]))


@st.composite
def routes(draw, segments=SEGMENTS):
    parts = draw(st.lists(st.sampled_from(segments), min_size=1, max_size=2))
    text = "/".join(part.replace("{P", f"{{p{index}").replace("*P", f"*p{index}") for index, part in enumerate(parts))
    try:
        parse_template(text)
    except InvalidRoute:
        assume(False)
    return Route(text, draw(METHODS))


def requests_of(route):
    template = parse_template(route.text)
    paths = [path for path in PATHS if template.match(path) is not None]
    return set(product(route.methods or ("GET", "POST", "PUT"), paths))


@settings(max_examples=500)
@given(routes(), routes())
def test_a_route_that_counts_as_hidden_gets_no_request(first, later):
    assert not first.hides(later) or requests_of(later) <= requests_of(first)


@settings(max_examples=300)
@given(routes(PLAIN_SEGMENTS), routes(("new", "7", "{P}", "{P:int}")))
def test_an_ordinary_route_that_gets_no_request_counts_as_hidden(first, later):
    assert first.hides(later) == (requests_of(later) <= requests_of(first))


@pytest.mark.parametrize(
    ("first", "later", "is_hidden"),
    [
        ("{day:datetime}", "v1", False),
        ("{code:regex(^\\p{{Lu}})}", "new", False),
        ("{code:regex(^n)}", "{other:regex(^n)}", True),
        ("{name}", "{report}.pdf", True),
        ("{name:alpha}", "{report}.pdf", False),
        ("{name}.PDF", "{report}.pdf", True),
        ("{name:int}.pdf", "{report}.pdf", False),
        ("{name}.{type}", "{report}.{format?}", False),
        ("a/{page=1}", "a", True),
        ("a/{page:int=new}", "a", False),
        ("a/{page}", "a/{number?}", False),
        ("a/{page?}", "a/{number?}", True),
        ("a/{page:int?}", "a", True),
        ("a/{page?}", "a/{*rest}", False),
        ("{*path:int}", "new", False),
    ],
)
def test_a_route_is_hidden_only_where_dotnet_is_certain_to_agree(first, later, is_hidden):
    assert Route(first, frozenset()).hides(Route(later, frozenset())) == is_hidden


@pytest.mark.parametrize(
    ("first", "later", "is_hidden"), [({"POST"}, {"POST", "OPTIONS"}, True), ({"POST"}, {"OPTIONS"}, False)]
)
def test_a_webhook_that_gets_only_its_handshake_is_hidden(first, later, is_hidden):
    assert Route("{id}", frozenset(first)).hides(Route("new", frozenset(later))) == is_hidden


def test_a_route_for_one_method_does_not_hide_a_route_for_all():
    assert not Route("{id}", frozenset({"POST"})).hides(Route("new", frozenset()))


def test_a_constraint_does_not_judge_an_optional_value_that_is_absent():
    assert parse_template("a/{page:int?}").match("/a") == {}


def answering(name):
    async def answer(req: func.HttpRequest) -> str:
        return name

    return answer


def under_dev(functions, method, path):
    declared = [
        HttpRoute.of(SimpleNamespace(function=SimpleNamespace(name=name), trigger=as_trigger(route)))
        for name, route in functions.items()
    ]
    matching = (each for each in loaded_routes(declared, "api") if each.parameters(method, unquote(path)) is not None)
    return next((each.function.function.name for each in matching), None)


def as_trigger(route):
    return {"route": route.text, "methods": sorted(route.methods) or None}


async def under_harness(functions, method, path):
    app = IdempotentApp(strict=False)
    for name, route in functions.items():
        app.function_name(name)(app.route(**as_trigger(route))(answering(name)))
    try:
        return (await Harness(app).request(method, path)).body.decode()
    except LookupError:
        return None


NAMES = ("aB", "Ab1", "add", "a_b", "Clear", "z")
"""In the host's order: it ignores case, and puts `_` after the letters."""


@pytest.mark.filterwarnings("ignore::shared.testing.report.LikelyMistakeWarning")
@given(st.dictionaries(st.sampled_from(NAMES), routes(), min_size=2, max_size=4), st.data())
async def test_dev_and_harness_take_the_first_match_by_name(functions, data):
    assume(not any(first.conflicts_with(other) for first, other in combinations(functions.values(), 2)))
    served = {name: requests_of(route) for name, route in functions.items()}
    method, path = data.draw(st.sampled_from(sorted(set().union(*served.values(), {("GET", "/x/x/x")}))))

    expected = next((name for name in NAMES if (method, path) in served.get(name, ())), None)

    sent = data.draw(st.sampled_from([path, "/" + path[1:].replace("/", "%2F")]))
    assert under_dev(functions, method, sent) == expected
    assert await under_harness(functions, method, sent) == expected


def cart(**clearing):
    app = IdempotentApp(database="shop")
    options = {"container": app.container("carts", partition_key="/cart"), "partition": "cart"}

    @app.on_http("carts/{cart}/items/clear", **options, **clearing)
    async def clear_cart(_: bytes, work) -> str:
        return "cleared"

    @app.on_http("carts/{cart}/items/{article}", **options)
    async def add_item(_: bytes, work) -> str:
        return "added"

    return app


def test_a_hidden_route_stops_the_app():
    with pytest.raises(
        DeclarationError, match=r"clear_cart: The route .* gets no request, .* add_item has .*function_name="
    ):
        cart().get_functions()


async def test_its_remedy_lets_both_routes_get_their_requests():
    harness = Harness(cart(function_name="Abandon_cart"))
    responses = [await harness.request("POST", f"carts/1/items/{last}") for last in ("clear", "tea")]
    assert [response.json() for response in responses] == ["cleared", "added"]


async def test_harness_passes_the_url_as_the_host_does():
    app = IdempotentApp()

    @app.route("users/{user}")
    async def show(req: func.HttpRequest) -> str:
        return req.url

    response = await Harness(app).request("GET", "users/a%40b%20c?to=a%40b")
    assert response.body == b"http://localhost/api/users/a@b%20c?to=a%40b"
