"""Reads the apps from the main README, so that the benchmarks measure the code that it shows."""

import re
from pathlib import Path

README = Path(__file__).parents[1] / "README.md"


def _example(containing: str) -> str:
    examples: list[str] = re.findall(r"^```python\n(.*?)^```", README.read_text(), re.MULTILINE | re.DOTALL)
    [example] = [example for example in examples if containing in example]
    return example


def new_app() -> str:
    """Return the `function_app.py` whose function `deposit` reads a Service Bus queue."""
    return _example("def deposit(")


def once_app() -> str:
    """Return the `function_app.py` whose function `send_invoice` reads a Storage queue."""
    return _example("@app.once(")
