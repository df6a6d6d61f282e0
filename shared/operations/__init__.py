"""Operator tasks, without any printing. The command line and the web console both call these modules."""
