"""The migrations, each next to its SQL."""
