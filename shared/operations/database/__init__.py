"""Queries markers and documents in Cosmos DB and Table storage, and writes documents to local services."""
