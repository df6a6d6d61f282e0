"""What is known about a message while it is processed, and the conflicts that make its handler run again."""
