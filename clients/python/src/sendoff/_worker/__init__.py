"""Runs handlers inside the application, with the relay as a child process. See docs/contributing/worker-protocol.md."""
