"""Asks for Sendoff's fixtures."""

pytest_plugins = ["sendoff.pytest_plugin"]
