"""Checks that every outcome, including a rejection, is one that a serial order of the messages gives.

`programs` draws handlers that keep the documented rules for isolation, `world` runs them through the library on the
store of `database`, and `oracle` runs them again, one at a time, on a dict.
"""
