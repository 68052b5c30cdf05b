import type { Row, SyncDriver, Value } from "./driver.js";

export interface BetterSqlite3 {
  inTransaction: boolean;
  prepare(sql: string): { reader: boolean; all(values: Value[]): Row[]; run(values: Value[]): unknown };
  transaction<T>(work: () => T): { immediate(): T };
}

export function betterSqlite3(db: BetterSqlite3): SyncDriver {
  return {
    sync: true,
    dialect: "sqlite",
    inTransaction: () => db.inTransaction,
    execute({ sql, values }) {
      const statement = db.prepare(sql);
      if (statement.reader) return { rows: statement.all(values) };
      statement.run(values);
      return { rows: [] };
    },
    transaction: (work) => db.transaction(() => work(db)).immediate(),
  };
}
