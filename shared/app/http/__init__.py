"""Describes the app's HTTP routes in OpenAPI, and converts the documents of `app.resource`."""
