import Sqlite from "better-sqlite3";

// Two copies of SQLite in one process would not see each other's locks.
const Database = process.versions["bun"] ? ((await import("bun:sqlite")).Database as unknown as typeof Sqlite) : Sqlite;

export function openSqlite(path: string): Sqlite.Database {
  const db = new Database(path);
  db.exec("PRAGMA busy_timeout = 5000");
  return db;
}
