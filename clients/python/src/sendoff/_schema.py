"""Creates and upgrades Sendoff's tables."""

from importlib.resources import files
from typing import Any, get_args

from ._drivers import Database, Dialect, database
from ._errors import InvalidInput
from ._settings import settings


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
    """Brings Sendoff's tables up to date. Commit afterwards. MySQL commits by itself, as for any DDL."""
    db = await database(connection)
    if db.dialect != "sqlite":
        return await _upgrade(db, trigger)
    # Python opens no transaction for DDL, and a half-applied version cannot be run again.
    await db.execute("SAVEPOINT sendoff_migrate")
    try:
        await _upgrade(db, trigger)
    except BaseException:
        await db.execute("ROLLBACK TO sendoff_migrate")
        raise
    finally:
        await db.execute("RELEASE sendoff_migrate")


async def _upgrade(db: Database, trigger: bool) -> None:
    for statement in schema(db.dialect, from_version=await _version(db), trigger=trigger):
        await db.execute(statement)


async def _version(db: Database) -> int:
    table = db.name("schema_version")
    exists = {
        "postgres": f"SELECT 1 WHERE to_regclass('{table}') IS NOT NULL",
        "mysql": f"SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '{table}'",
        "sqlite": f"SELECT 1 FROM sqlite_master WHERE name = '{table}'",
    }
    if not await db.query(exists[db.dialect]):
        return 0
    [(version,)] = await db.query(f"SELECT max(version) FROM {table}")
    return int(version or 0)
