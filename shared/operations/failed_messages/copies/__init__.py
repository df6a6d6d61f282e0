"""Builds the copy of a failed message, and foresees what that copy will do."""
