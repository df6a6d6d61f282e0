"""The alternatives that `bench/peers.py` compares with this library, all running on Cosmos DB."""
