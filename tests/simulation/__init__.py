"""A deterministic simulation of the real consumer: every schedule of store calls, sleeps and faults can be replayed.

Read `world.py` first. `python -m tests.simulation --help` says how to search further and how to replay.

The families in `plan.CONTENDED` cover calls that take turns and share commits, and messages that are released.

* `plan`: what one run consists of: workers, consumers, messages. `steps`: what handlers do, and how to check it.
* `process`, `database`, `broker`: the parts of a world; `faults`: what may go wrong in it.
* `outbox`: the relay beside the workers, with faults and invariants of its own.
* `payments`: the other side of what handlers do outside the database, with its books.
* `order`: what must hold where messages carry versions.
* `oracle`: what must hold; `explore`: which schedules run. The scheduler is in `shared.testing`.
* `breaks`: ways to break the core that the simulation has to notice.

More kinds of handler steps go into `steps.STEPS`, faults into `faults.FAULTS`, invariants into `oracle.Oracle`.
"""
