"""What surrounds a running handler: its unit of work, its thread, its time limit and its crash count."""
