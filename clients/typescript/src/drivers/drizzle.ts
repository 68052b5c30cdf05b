import type { Driver, Transact } from "./driver.js";

export interface Drizzle {
  session: { client?: unknown; transaction(work: (tx: object) => Promise<object>): Promise<object> };
  transaction<T>(work: (tx: Drizzle) => T, options?: { behavior: "immediate" }): T;
}

/** Statements run on the session's own connection, because Drizzle's errors quote their parameters. */
export function drizzle(db: Drizzle, inner: Driver): Driver {
  if (inner.sync) {
    return { ...inner, transaction: <T>(work: (tx: object) => T) => db.transaction(work, { behavior: "immediate" }) };
  }
  // Drizzle's own transactions neither listen for a connection's errors nor stop a query that comes after their end.
  const transaction: Transact = (work, supervision) =>
    inner.transaction!(async (handle, opened) => work(await transactionOn(db, handle), opened), supervision);
  return { ...inner, transaction: inner.transaction && transaction };
}

/** Has Drizzle build its object for a transaction that is already open, by running one on a client that does nothing. */
async function transactionOn(db: Drizzle, handle: object): Promise<object> {
  const begin = (work: (tx: object) => unknown): unknown => work(handle);
  const session = Object.create(db.session) as Drizzle["session"] & { logger?: object };
  session.client = { query: async () => [{}], begin, transaction: begin };
  session.logger = { logQuery() {} };
  const tx = await session.transaction(async (built) => built);
  session.client = handle;
  delete session.logger;
  return tx;
}
