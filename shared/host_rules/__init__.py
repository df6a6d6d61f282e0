"""The rules of the Functions host, for the app, `Harness` and the local host, using only the standard library."""
