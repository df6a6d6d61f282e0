"""Creates and checks a project's files: the starter app, topology.json, pinned versions and templates."""
