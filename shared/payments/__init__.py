"""Alias of a released import path."""
