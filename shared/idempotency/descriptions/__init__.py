"""The descriptions of failures: the fields from which code decides, their stored form, and the texts of old records."""
