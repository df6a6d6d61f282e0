"""The failed messages and stopped keys of `once` functions.

A message is parked, dead-lettered, or moved to a poison queue. Each has its reader, and `planner` decides
for all three what goes back to the function's queue. A stopped key is found through its parked message.
"""
