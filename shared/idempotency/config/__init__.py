"""What a consumer declares: its settings, its handlers, and the types of their options."""
