"""Implements `@app.once`, which protects an ordinary function under any trigger. Start with `protected.py`."""
