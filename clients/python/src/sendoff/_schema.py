"""Creates and upgrades Sendoff's tables."""

import re
from contextlib import suppress
from importlib.resources import files
from typing import Any, get_args

from ._drivers import Database, Dialect, database, mysql_code, resolve
from ._errors import InvalidInput, SendoffError
from ._settings import settings

# The locks are those of `sendoff migrate`.
_POSTGRES_UPGRADE = """DO $upgrade$
DECLARE
    caller_strings text := current_setting('standard_conforming_strings');
BEGIN
    PERFORM pg_advisory_xact_lock(7236834120711234149);
    -- Opening a relation makes the session forget that it did not find Sendoff's schema. An advisory lock does not.
    PERFORM FROM pg_catalog.pg_tables LIMIT 0;
    SET LOCAL standard_conforming_strings = on;
    FOR attempt IN 1..60 LOOP BEGIN
        PERFORM pg_advisory_xact_lock(7236834120711234150);
        {versions}
        EXIT;
    EXCEPTION WHEN lock_not_available THEN
        IF attempt = 60 THEN RAISE; END IF;
        PERFORM pg_sleep(1);
    END; END LOOP;
    PERFORM set_config('standard_conforming_strings', caller_strings, true);
END $upgrade$"""
_MYSQL_LOCK = "CONCAT('sendoff_migrate_', CRC32(COALESCE(DATABASE(), '')))"
_MYSQL_LOCK_WAIT_SECONDS = 60
_MYSQL_LOCK_WAIT_TIMEOUT = 1205
_MYSQL_RETRIES = 20
# A transaction that has read cannot wait for the write lock. This takes it, needs no table and changes no data.
_SQLITE_LOCK = "PRAGMA incremental_vacuum(1)"


def schema(dialect: Dialect, *, from_version: int = 0, trigger: bool = True) -> list[str]:
    """Returns the statements that upgrade a database from a schema version. Run each alone, without parameters.

    `trigger=False` is for MySQL accounts that may not create triggers.
    """
    if dialect not in get_args(Dialect):
        raise InvalidInput("the dialect must be postgres, mysql or sqlite")
    folder = files("sendoff") / "sql" / dialect
    scripts = {file.name: file for file in folder.iterdir() if file.is_file()}
    if dialect == "mysql" and not trigger:
        scripts |= {file.name: file for file in (folder / "trigger-off").iterdir()}
    names = sorted(name for name in scripts if name.endswith(".sql") and int(name[:-4]) > from_version)
    if names and dialect == "postgres" and settings.schema != "sendoff":
        raise InvalidInput("these statements are for the schema sendoff; run `sendoff migrate` for any other")
    text = "".join(scripts[name].read_text(encoding="utf-8") for name in names)
    return [statement.strip() for statement in text.split("-- end of statement\n") if statement.strip()]


async def migrate(connection: Any, /, *, trigger: bool = True) -> None:
    """Brings Sendoff's tables up to date. Commit afterwards. MySQL commits by itself, as for any DDL.

    Several processes may run it at once.
    """
    if type(connection).__name__ == "MockConnection":
        raise InvalidInput(
            "migrate needs a database; for `alembic upgrade --sql`, emit the statements of sendoff.schema()"
        )

    db = await database(connection)
    if db.dialect == "postgres":
        await _migrate_postgres(db)
    elif db.dialect == "mysql":
        await _migrate_mysql(db, trigger)
    else:
        await _migrate_sqlite(db)


async def _migrate_postgres(db: Database) -> None:
    is_idle = getattr(getattr(db.connection, "info", None), "transaction_status", None) == 0
    statements = await _missing(db)
    if not statements:
        if settings.schema == "sendoff":
            # The last statement repairs privileges, as after a restore.
            await db.execute(schema("postgres")[-1])
        return
    # At a stricter isolation level, the work of a process that held the lock first would be invisible.
    begins = not await db.in_transaction()
    if begins:
        await db.execute("BEGIN ISOLATION LEVEL READ COMMITTED")
    elif is_idle and not db.connection.autocommit:
        # The transaction holds only the reads above.
        await resolve(db.connection.rollback())
        await db.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    try:
        await db.execute(_postgres_upgrade(statements))
    except BaseException:
        if begins:
            with suppress(Exception):
                await db.execute("ROLLBACK")
        raise
    if begins:
        await db.execute("COMMIT")


def _postgres_upgrade(statements: list[str]) -> str:
    """Retries the versions together. One that retried alone would keep the locks of those before it."""
    versions = "\n".join(statements).replace("IF lock_attempt = 60 THEN RAISE; END IF;", "RAISE;")
    # Up to version 12, this line also revokes on the application's objects. The last version covers Sendoff's.
    versions = re.sub(r"(?m)^DO .* REVOKE ALL ON SCHEMA .*$", "", versions)
    return _POSTGRES_UPGRADE.format(versions=versions)


async def _migrate_mysql(db: Database, trigger: bool) -> None:
    if await db.query(f"SELECT GET_LOCK({_MYSQL_LOCK}, {_MYSQL_LOCK_WAIT_SECONDS})") != [(1,)]:
        raise SendoffError(f"another migration has held the lock for {_MYSQL_LOCK_WAIT_SECONDS} s; try again", "busy")
    try:
        # The transaction's snapshot may be older than the table. Any other error comes again below.
        with suppress(Exception):
            if not await _missing(db, trigger):
                return
        await db.execute("COMMIT")
        # The next process must see the last version's row.
        await _apply_mysql(db, [*await _missing(db, trigger), "COMMIT"])
    finally:
        # A broken connection has released it.
        with suppress(Exception):
            await db.execute(f"DO RELEASE_LOCK({_MYSQL_LOCK})")


async def _apply_mysql(db: Database, statements: list[str]) -> None:
    """Senders and workers queue behind DDL that waits for their table, so each attempt waits only a second."""
    await db.execute("SET @sendoff_lock_wait = @@lock_wait_timeout, SESSION lock_wait_timeout = 1")
    try:
        for statement in statements:
            await _execute_when_unlocked(db, statement)
    finally:
        with suppress(Exception):
            await db.execute("SET SESSION lock_wait_timeout = @sendoff_lock_wait")


async def _execute_when_unlocked(db: Database, statement: str) -> None:
    retries_left = _MYSQL_RETRIES
    while True:
        try:
            await db.execute(statement)
            return
        except Exception as error:
            if mysql_code(error) != _MYSQL_LOCK_WAIT_TIMEOUT or retries_left == 0:
                raise

        retries_left -= 1
        await db.execute("DO SLEEP(2)")


async def _migrate_sqlite(db: Database) -> None:
    # Python opens no transaction for DDL, and a half-applied version cannot be run again.
    await db.execute("SAVEPOINT sendoff_migrate")
    try:
        try:
            await db.execute(_SQLITE_LOCK)
        except Exception:
            # A database that is up to date may be read-only or busy.
            if await _missing(db):
                raise
        for statement in await _missing(db):
            await db.execute(statement)
    except BaseException:
        await db.execute("ROLLBACK TO sendoff_migrate")
        raise
    finally:
        await db.execute("RELEASE sendoff_migrate")


async def _missing(db: Database, trigger: bool = True) -> list[str]:
    return schema(db.dialect, from_version=await _version(db), trigger=trigger)


async def _version(db: Database) -> int:
    table = db.name("schema_version")
    if not await has_table(db, table):
        return 0
    [(version,)] = await db.query(f"SELECT max(version) FROM {table}")
    return int(version or 0)


async def has_table(db: Database, table: str) -> bool:
    exists = {
        "postgres": f"SELECT 1 WHERE to_regclass('{table}') IS NOT NULL",
        "mysql": f"SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '{table}'",
        "sqlite": f"SELECT 1 FROM sqlite_master WHERE name = '{table}'",
    }
    return bool(await db.query(exists[db.dialect]))
