"""`make run`: traffic for the retail sample, and checks of what it wrote.

Start reading at `run.py`, then at any module of `scenarios/`.
"""
