"""The interface of a database, and the forms in which ids, keys and values are passed to it."""
