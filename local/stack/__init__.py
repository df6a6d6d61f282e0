"""The local stack: brokers, database, storage, payments and Functions host as child processes under one supervisor.

Start reading at `supervisor.py`. Tests and the demo use `Stack.running`, and `dev` starts the parts by itself.
"""

from .channel import ControlFailed
from .cosmos import EMULATOR_KEY, Cosmos, RequestRecord
from .event_hubs import EventHubs, HubStatistics, PartitionStatistics
from .host import Host, HostStatus
from .monitor import Metric, Monitor
from .part import PartFailed
from .payments import ChargeRecord, Payments
from .ports import FREE, WELL_KNOWN, Ports
from .service_bus import QueueStatistics, ServiceBus, TopicStatistics
from .signals import run_until_signal
from .supervisor import Stack

__all__ = [
    "EMULATOR_KEY",
    "FREE",
    "WELL_KNOWN",
    "ChargeRecord",
    "ControlFailed",
    "Cosmos",
    "EventHubs",
    "Host",
    "HostStatus",
    "HubStatistics",
    "Metric",
    "Monitor",
    "PartFailed",
    "PartitionStatistics",
    "Payments",
    "Ports",
    "QueueStatistics",
    "RequestRecord",
    "ServiceBus",
    "Stack",
    "TopicStatistics",
    "run_until_signal",
]
