"""Converts between message bodies and the types that handlers use, and reads the fields that options name."""
