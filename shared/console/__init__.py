"""The web console, served on this machine only.

`server` starts it, `auth` signs in one browser, `pages` has the read-only pages, and `actions` previews each change
before making it. They call the same operations as the command line. No page uses JavaScript.
"""
