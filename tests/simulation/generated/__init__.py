"""Generated handlers, run concurrently under faults.

`programs` draws a scenario, `handler` runs its programs through the library, `services` and `world` supply latency and
faults, and `oracle` judges the history without importing the library. `planted` holds the bugs that it must find.
"""
