"""What is remembered of a timer's runs, and the lock that lets one host run it."""
