"""Runs each scheduled time of a timer once. Such a time is a message, and is called an occurrence.

The Functions host can fire a timer twice for one time. After an outage it fires only once, and it never retries a run
that has failed or crashed. No broker keeps an occurrence, so a record in the timer's container takes the broker's
place. The record says what is left to run. As for any message, only a marker says what is a duplicate.

* `firing.py` reads what the host passes to a timer's function.
* `timetable.py` computes the times of a schedule, and `cursor.py` keeps a timer's place in them.
* `record.py` is the stored format.
* `scheduled.py` runs what is due, under the lease of `lease.py`. It gets steps from `batches.py` for the list of
  `partitions.py`, starts them in `slots.py`, and runs each with `step_runner.py`.
* `due.py` runs a timer that lists its own occurrences with `due=`.
* `progress.py` reads a record for operators and alerts, and `changes.py` changes it for operators.
"""
