"""A topology for the library's tests. The one in the top folder belongs to the clone's owner, who may change it."""

from pathlib import Path

SHOP_TOPOLOGY = Path(__file__).with_name("shop_topology.json")
