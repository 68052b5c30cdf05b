// Also serves bun:sqlite, which has nearly the same interface.

import { deferCommits } from "./commits.js";
import type { Row, Supervision, SyncDriver, Value } from "./driver.js";

export interface BetterSqlite3 {
  inTransaction: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): { reader?: boolean; columnNames?: string[]; all(values: Value[]): Row[]; run(values: Value[]): unknown };
  transaction<T>(work: () => T): { immediate(): T };
}

export function betterSqlite3(db: BetterSqlite3): SyncDriver {
  return {
    sync: true,
    dialect: "sqlite",
    inTransaction: () => db.inTransaction,
    execute({ sql, values }) {
      const statement = db.prepare(sql);
      if (statement.reader ?? statement.columnNames?.length) return { rows: statement.all(values) };
      statement.run(values);
      return { rows: [] };
    },
    transaction: (work, supervision) => db.transaction(() => withoutCommit(db, work, supervision)).immediate(),
  };
}

function withoutCommit<T>(db: BetterSqlite3, work: (tx: object) => T, supervision?: Supervision): T {
  const { exec } = db;
  const replace = deferCommits("sqlite", supervision?.savepoint);
  db.exec = (sql) => {
    const replacement = replace(sql);
    try {
      if (replacement?.release) exec.call(db, replacement.release);
    } catch {
      // See `Replacement`.
    }
    return exec.call(db, replacement?.sql ?? sql);
  };
  try {
    return work(db);
  } finally {
    db.exec = exec;
  }
}
