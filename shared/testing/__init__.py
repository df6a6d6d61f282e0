"""Test an app in memory."""
