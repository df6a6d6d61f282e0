"""Lists, edits, resubmits and discards dead-lettered and parked messages, and advises on each."""
