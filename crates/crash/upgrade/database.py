"""A temporary database of each kind."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

PATIENCE_SECONDS = 90


def connect(url: str) -> Any:
    parts = urlsplit(url)
    if parts.scheme == "sqlite":
        return sqlite3.connect(parts.path, timeout=PATIENCE_SECONDS, check_same_thread=False)
    if parts.scheme == "mysql":
        login = {"user": unquote(parts.username or ""), "password": unquote(parts.password or "")}
        return import_module("pymysql").connect(host=parts.hostname, port=parts.port, database=parts.path[1:], **login)
    return import_module("psycopg").connect(url)


def query(connection: Any, sql: str) -> list[Any]:
    """Runs one statement and commits."""
    with closing(connection.cursor()) as cursor:
        cursor.execute(sql)
        rows = list(cursor.fetchall()) if cursor.description else []
    connection.commit()
    return rows


@contextmanager
def temporary(dialect: str, folder: Path) -> Iterator[str]:
    """Yields the database's URL."""
    if dialect == "sqlite":
        yield f"sqlite:{folder}/shop.db"
        return
    server, name = os.environ[f"SENDOFF_TEST_{dialect.upper()}_URL"], f"sendoff_upgrade_{os.getpid()}"
    with closing(connect(server)) as admin:
        if dialect == "postgres":
            admin.autocommit = True
        query(admin, f"CREATE DATABASE {name}")
        try:
            yield urlsplit(server)._replace(path=f"/{name}").geturl()
        finally:
            query(admin, f"DROP DATABASE {name} {'WITH (FORCE)' if dialect == 'postgres' else ''}")
