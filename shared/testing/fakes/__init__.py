"""Replaces the Functions host, the Azure services and time with in-memory fakes, for both `Harness` and `verify`."""
