"""Builds consumers and Azure functions from an app's declarations, and connects them to stores and brokers."""
