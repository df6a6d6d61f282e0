"""Records each operator action with its reason, its outcome and the content that it replaced."""
