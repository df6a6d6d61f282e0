"""The interface of a database, and the forms in which keys and values are passed to it."""
