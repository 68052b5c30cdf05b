import type { OwnAdapter } from "./adapter.js";
import { ended, type Result, type Value } from "./driver.js";
import { fence } from "./fence.js";

export interface PGliteTransaction {
  closed: boolean;
  query(sql: string, values: Value[]): Promise<Result>;
}

export interface PGlite extends PGliteTransaction {
  ready: boolean;
  isInTransaction(): boolean;
  transaction<T>(work: (tx: object) => Promise<T>): Promise<T>;
}

export function pgliteTransaction(tx: PGliteTransaction): OwnAdapter {
  return {
    dialect: "postgres",
    execute: ({ sql, values }) => tx.query(sql, values),
    // A transaction whose function threw is not marked as closed.
    inTransaction: () => (tx.closed ? false : undefined),
  };
}

export function pglite(db: PGlite): OwnAdapter {
  // After a BEGIN, the database stands for that transaction.
  if (db.ready && db.isInTransaction()) return pgliteTransaction(db);
  return {
    ...pgliteTransaction(db),
    transaction: (work) => db.transaction((tx) => work(fence(tx, () => !ended.has(tx))).finally(() => ended.add(tx))),
    poolSize: 1,
  };
}
