"""The web console, served on this machine only.

`server` starts it, `auth` admits one browser, `pages` reads, and `actions` previews each change before making it. They
call the same operations as the command line. No page has a script.
"""
