"""Models topology.json, which lists the app's queues, topics, event hubs and containers."""
