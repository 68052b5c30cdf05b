import { type Driver, ended } from "./driver.js";

export interface Drizzle {
  session: { client?: unknown };
  transaction<T>(work: (tx: Drizzle) => T, options?: { behavior: "immediate" }): T;
}

/** Statements run on the session's own connection, because Drizzle's errors quote their parameters. */
export function drizzle(db: Drizzle, inner: Driver): Driver {
  if (inner.sync) {
    return { ...inner, transaction: <T>(work: (tx: object) => T) => db.transaction(work, { behavior: "immediate" }) };
  }
  if (!inner.transaction) return { ...inner, inTransaction: () => !ended.has(db.session) && inner.inTransaction() };
  return {
    ...inner,
    // On a pool, each transaction has a session of its own, which its savepoints share.
    transaction: <T>(work: (tx: object) => Promise<T>) =>
      db.transaction((tx) => work(tx).finally(() => ended.add(tx.session))),
  };
}
