"""Implements the operator tasks that the command line and the web console share. These modules print nothing."""
