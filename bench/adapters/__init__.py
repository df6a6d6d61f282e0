"""Implements the other deduplication approaches that `bench/peers.py` compares with this library, on Cosmos DB."""
