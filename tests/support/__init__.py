"""Helpers that the tests of several folders, or several test apps, share. This package contains no tests."""
