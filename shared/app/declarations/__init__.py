"""Records what an app has declared, and finds those records from an app object."""
