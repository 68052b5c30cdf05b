"""Django sends migration signals only to applications that have this module."""
