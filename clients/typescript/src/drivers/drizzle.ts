import type { Driver } from "./driver.js";

export interface Drizzle {
  session: { client?: unknown };
  transaction<T>(work: (tx: object) => T, options?: { behavior: "immediate" }): T;
}

/** Statements run on the session's own connection, because Drizzle's errors quote their parameters. */
export function drizzle(db: Drizzle, inner: Driver): Driver {
  const transaction = <T>(work: (tx: object) => T): T =>
    inner.sync ? db.transaction(work, { behavior: "immediate" }) : db.transaction(work);
  return inner.transaction ? { ...inner, transaction } : inner;
}
