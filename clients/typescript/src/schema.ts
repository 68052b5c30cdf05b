// Creates and upgrades Sendoff's tables.

import type { Connection, Returned } from "./connection.js";
import { driverFor } from "./drivers/detect.js";
import type { Dialect, SyncDriver } from "./drivers/driver.js";
import { invalid, SendoffError } from "./errors.js";
import { migrations } from "./migrations.js";
import { execute, type Operation, query, run } from "./operation.js";
import { settings } from "./settings.js";

/** Without a selected database, the first statement reports that. */
const MYSQL_LOCK = "CONCAT('sendoff_migrate_', CRC32(COALESCE(DATABASE(), '')))";
const MYSQL_LOCK_WAIT_S = 60;
const MYSQL_LOCK_WAIT_TIMEOUT = 1205;
const MYSQL_RETRIES = 20;

/** Returns the statements that upgrade a database at version `from`. Run each alone, without parameters. */
export function schema(dialect: Dialect, from = 0): string[] {
  if (!Object.hasOwn(migrations, dialect)) throw invalid("the dialect must be postgres, mysql or sqlite");
  if (!Number.isInteger(from) || from < 0) throw invalid("the version to start from must be a whole number");
  if (dialect === "postgres" && settings.schema !== "sendoff") {
    throw invalid("these statements are for the schema `sendoff`; for another, use `sendoff migrate --schema NAME`");
  }
  return migrations[dialect].filter(({ version }) => version > from).flatMap(({ statements }) => statements);
}

/** Applies the migrations that the database lacks, in the caller's transaction if there is one. */
export function migrate<C extends Connection>(connection: C): Returned<C, void> {
  const driver = driverFor(connection);
  if (driver.alwaysPrepares && driver.dialect === "mysql") {
    throw invalid("Prisma cannot create Sendoff's trigger on MySQL; run `sendoff migrate`, or pass a mysql2 connection");
  }
  const transaction = driver.transaction as SyncDriver["transaction"] | undefined;
  if (transaction) return transaction((tx) => run(tx as C, (dialect) => upgrade(dialect, { isOwn: true })));
  const begins = driver.dialect === "postgres" && driver.inTransaction() === false;
  return run(connection, begins ? upgradeInTransaction : (dialect) => upgrade(dialect, { isOwn: false }));
}

function* upgradeInTransaction(dialect: Dialect): Operation<void> {
  yield* execute("BEGIN");
  try {
    yield* upgrade(dialect, { isOwn: true });
  } catch (error) {
    yield* execute("ROLLBACK");
    throw error;
  }
  yield* execute("COMMIT");
}

/** `isOwn` says that the transaction was begun for this. The locks are those of `sendoff migrate`. */
function* upgrade(dialect: Dialect, { isOwn }: { isOwn: boolean }): Operation<void> {
  if (dialect === "mysql") return yield* upgradeMysql();
  if (dialect === "postgres") return yield* upgradePostgres({ isOwn });
  try {
    // A transaction that has read cannot wait for the write lock. This takes it, needs no table and changes no data.
    yield* execute("PRAGMA incremental_vacuum(1)");
  } catch (error) {
    // A database that is up to date may be read-only or busy.
    if ((yield* missing(dialect)).length > 0) throw error;
  }
  for (const statement of yield* missing(dialect)) yield* execute(statement);
}

function* upgradePostgres({ isOwn }: { isOwn: boolean }): Operation<void> {
  // At a stricter level, the work of a process that held the lock first would be invisible.
  if (isOwn) yield* execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
  const statements = yield* missing("postgres");
  // The last statement repairs privileges, as after a restore.
  yield* execute(statements.length > 0 ? postgresUpgrade(statements) : schema("postgres").at(-1)!);
}

/** Retries the versions together. One that retried alone would keep the locks of those before it. */
function postgresUpgrade(statements: string[]): string {
  const versions = statements
    .join("\n")
    .replaceAll("IF lock_attempt = 60 THEN RAISE; END IF;", "RAISE;")
    // Up to version 12, this line also revokes on the application's objects. The last version covers Sendoff's.
    .replaceAll(/^DO .* REVOKE ALL ON SCHEMA .*$/gm, "");
  return `DO $upgrade$
DECLARE
    caller_strings text := current_setting('standard_conforming_strings');
BEGIN
    PERFORM pg_advisory_xact_lock(7236834120711234149);
    -- Opening a relation makes the session forget that it did not find Sendoff's schema. An advisory lock does not.
    PERFORM FROM pg_catalog.pg_tables LIMIT 0;
    SET LOCAL standard_conforming_strings = on;
    FOR attempt IN 1..60 LOOP BEGIN
        PERFORM pg_advisory_xact_lock(7236834120711234150);
        ${versions}
        EXIT;
    EXCEPTION WHEN lock_not_available THEN
        IF attempt = 60 THEN RAISE; END IF;
        PERFORM pg_sleep(1);
    END; END LOOP;
    PERFORM set_config('standard_conforming_strings', caller_strings, true);
END $upgrade$`;
}

/** A transaction does not keep concurrent migrations apart here, because DDL commits it. */
function* upgradeMysql(): Operation<void> {
  const [lock] = yield* query(`SELECT GET_LOCK(${MYSQL_LOCK}, ${MYSQL_LOCK_WAIT_S}) AS held`);
  if (Number(lock?.["held"]) !== 1) {
    throw new SendoffError("busy", `another migration has held the lock for ${MYSQL_LOCK_WAIT_S} s; try again`);
  }
  try {
    try {
      if ((yield* missing("mysql")).length === 0) return;
    } catch {
      // The transaction's snapshot may be older than the table. Any other error comes again below.
    }
    yield* execute("COMMIT");
    yield* applyMysql(yield* missing("mysql"));
    // With autocommit off, the next process would not see the last version's row.
    yield* execute("COMMIT");
  } finally {
    yield* execute(`DO RELEASE_LOCK(${MYSQL_LOCK})`);
  }
}

/** Senders and workers queue behind DDL that waits for their table, so each attempt waits only a second. */
function* applyMysql(statements: string[]): Operation<void> {
  yield* execute("SET @sendoff_lock_wait = @@lock_wait_timeout, SESSION lock_wait_timeout = 1");
  try {
    for (const statement of statements) yield* executeWhenUnlocked(statement);
  } finally {
    yield* execute("SET SESSION lock_wait_timeout = @sendoff_lock_wait");
  }
}

function* executeWhenUnlocked(statement: string): Operation<void> {
  for (let retriesLeft = MYSQL_RETRIES; ; retriesLeft--) {
    try {
      yield* execute(statement);
      return;
    } catch (error) {
      const { errno } = Object(error) as { errno?: unknown };
      if (errno !== MYSQL_LOCK_WAIT_TIMEOUT || retriesLeft === 0) throw error;
    }

    yield* execute("DO SLEEP(2)");
  }
}

function* missing(dialect: Dialect): Operation<string[]> {
  return schema(dialect, yield* version(dialect));
}

function* version(dialect: Dialect): Operation<number> {
  const table = dialect === "postgres" ? "sendoff.schema_version" : "sendoff_schema_version";
  if (!(yield* hasTable(dialect, table))) return 0;
  const [row] = yield* query(`SELECT max(version) AS version FROM ${table}`);
  return Number(row?.["version"]);
}

function* hasTable(dialect: Dialect, table: string): Operation<boolean> {
  const exists = {
    postgres: "SELECT 1 AS found WHERE to_regclass(?::text) IS NOT NULL",
    mysql: "SELECT 1 AS found FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = ?",
    sqlite: "SELECT 1 AS found FROM sqlite_master WHERE name = ?",
  };
  return (yield* query(exists[dialect], [table])).length > 0;
}
