"""The flow from a delivery to its commit. Start reading at `pipeline.py`."""
