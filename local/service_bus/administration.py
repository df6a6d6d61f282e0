"""What the entities were created with, told over HTTP as Atom entries: the reading half of the administration API.

Source: the models and the error handling of Microsoft's SDK (azure-servicebus, `management`), which reads the answers.
"""

from collections.abc import Callable, Mapping
from datetime import timedelta
from urllib.parse import unquote
from xml.etree import ElementTree as Xml

from aiohttp import web

from .filters import CorrelationFilter, Filter, SqlFilter, TrueFilter
from .topology import EntranceSettings, QueueSettings, Topology

ATOM = "http://www.w3.org/2005/Atom"
CONNECT = "http://schemas.microsoft.com/netservices/2010/10/servicebus/connect"
TYPE = "{http://www.w3.org/2001/XMLSchema-instance}type"
FOR_EVER = "P10675199DT2H48M5.4775807S"  # the longest span that .NET knows
DEFAULT_WINDOW = timedelta(minutes=10)  # told, too, where nothing is detected

type Members = Mapping[str, str | int | bool]


def _entries(topology: Topology) -> dict[str, Xml.Element]:
    entries = {name: _entry("QueueDescription", name, _queue(queue)) for name, queue in topology.queues.items()}
    for name, topic in topology.topics.items():
        entries[name] = _entry("TopicDescription", name, _entrance(topic.entrance))
        feed = entries[f"{name}/subscriptions"] = Xml.Element(f"{{{ATOM}}}feed")
        for reader, subscription in topic.subscriptions.items():
            members = _receiving(subscription.queue)
            entries[f"{name}/subscriptions/{reader}"] = _entry("SubscriptionDescription", reader, members)
            feed.append(entries[f"{name}/subscriptions/{reader}"])
            entries[f"{name}/subscriptions/{reader}/rules"] = _rules(subscription.filters)
    return {path.lower(): entry for path, entry in entries.items()}


def administration(topology: Callable[[], Topology]) -> web.Application:
    """Answers `GET /<queue or topic>` and `GET /<topic>/subscriptions[/<subscription>[/rules]]`."""

    async def answer(request: web.Request) -> web.Response:
        if not request.headers.get("Authorization"):
            return _answer(_error(401, "Manage,EntityRead claims required for this operation."), 401)
        if request.method != "GET" or request.path.startswith("/$"):
            return _answer(_error(501, "The local broker only tells of single entities."), 501)
        return _answer(_entries(topology()).get(unquote(request.path).strip("/").lower(), _nothing()))

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", answer)
    return app


def _rules(filters: Mapping[str, Filter]) -> Xml.Element:
    """As created: without those added over AMQP, and with application properties as strings."""
    feed = Xml.Element(f"{{{ATOM}}}feed")
    for name, each in filters.items():
        feed.append(entry := _entry("RuleDescription", name, {"Name": name}))
        rule = entry[1][0]
        element = Xml.SubElement(rule, f"{{{CONNECT}}}Filter", {TYPE: type(each).__name__})
        Xml.SubElement(rule, f"{{{CONNECT}}}Action", {TYPE: "EmptyRuleAction"})
        if not isinstance(each, CorrelationFilter):
            constant = "1=1" if isinstance(each, TrueFilter) else "1=0"
            Xml.SubElement(element, f"{{{CONNECT}}}SqlExpression").text = (
                each.expression if isinstance(each, SqlFilter) else constant
            )
            continue
        for member, value in each.system.items():
            Xml.SubElement(element, f"{{{CONNECT}}}{member}").text = value
        properties = Xml.SubElement(element, f"{{{CONNECT}}}Properties")
        for key, value in each.application.items():
            pair = Xml.SubElement(properties, f"{{{CONNECT}}}KeyValueOfstringanyType")
            Xml.SubElement(pair, f"{{{CONNECT}}}Key").text = key
            Xml.SubElement(pair, f"{{{CONNECT}}}Value", {TYPE: "d6p1:string"}).text = str(value)
    return feed


def _queue(settings: QueueSettings) -> Members:
    return {**_receiving(settings), **_entrance(settings.entrance)}


def _receiving(settings: QueueSettings) -> Members:
    return {
        "LockDuration": _duration(settings.lock_duration),
        "RequiresSession": settings.requires_session,
        "DefaultMessageTimeToLive": _duration(settings.entrance.default_time_to_live),
        "DeadLetteringOnMessageExpiration": settings.dead_letter_on_expiration,
        "MaxDeliveryCount": settings.max_delivery_count or 0,
        "Status": "Active",
    }


def _entrance(settings: EntranceSettings) -> Members:
    return {
        "DefaultMessageTimeToLive": _duration(settings.default_time_to_live),
        "RequiresDuplicateDetection": settings.detection_window is not None,
        "DuplicateDetectionHistoryTimeWindow": _duration(settings.detection_window or DEFAULT_WINDOW),
        "Status": "Active",
        "EnablePartitioning": settings.partitioned,
    }


def _entry(kind: str, name: str, members: Members) -> Xml.Element:
    entry = Xml.Element(f"{{{ATOM}}}entry")
    Xml.SubElement(entry, f"{{{ATOM}}}title", type="text").text = name
    content = Xml.SubElement(entry, f"{{{ATOM}}}content", type="application/xml")
    description = Xml.SubElement(content, f"{{{CONNECT}}}{kind}")
    for member, value in members.items():
        text = str(value).lower() if isinstance(value, bool) else str(value)
        Xml.SubElement(description, f"{{{CONNECT}}}{member}").text = text
    return entry


def _nothing() -> Xml.Element:
    """What is not there is told as a feed without entries, not as 404."""
    feed = Xml.Element(f"{{{ATOM}}}feed")
    Xml.SubElement(feed, f"{{{ATOM}}}title", type="text").text = "Publicly Listed Services"
    return feed


def _error(code: int, detail: str) -> Xml.Element:
    error = Xml.Element("Error")
    Xml.SubElement(error, "Code").text = str(code)
    Xml.SubElement(error, "Detail").text = detail
    return error


def _answer(element: Xml.Element, status: int = 200) -> web.Response:
    return web.Response(body=Xml.tostring(element, encoding="utf-8"), status=status, content_type="application/xml")


def _duration(span: timedelta | None) -> str:
    """ISO 8601."""
    if span is None:
        return FOR_EVER
    days = f"{span.days}D" if span.days else ""
    seconds = span.seconds + span.microseconds / 1_000_000
    return f"P{days}T{seconds:g}S" if seconds or not days else f"P{days}"
