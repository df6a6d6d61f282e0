"""The failed messages and stopped keys of `once` functions.

A message is parked, dead-lettered, or moved to a poison queue. Its key is found through that message.
"""
