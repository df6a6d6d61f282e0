"""Generated apps, in which handlers with different options share a hub, a queue or a queue with sessions.

Each app is declared through the decorators, and its worker keeps its memory until it crashes. The messages include
twins that differ only in their type, copies and reused ids, and up to two of them have a fault, which usually lasts.
The same messages go to a new worker, and to workers that began with each handler. `oracle.py` has the promises.

There is one worker at a time, versions are sent in order, the database never fails, and no message is released.
"""
