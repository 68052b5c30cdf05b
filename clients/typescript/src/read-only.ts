// After a switchover, a pool keeps its connections to the old primary, which refuses their writes.

import type { Dialect } from "./drivers/driver.js";
import { execute, type Operation, query } from "./operation.js";
import { detail } from "./worker/detail.js";

/** ORMs keep a driver's text more often than its code. MySQL's code 1290 also stands for other options. */
const REFUSAL = /[[`]25006[\]`]|--(super-)?read-only|read.only (transaction|mode)/i;

export function isReadOnlyError(error: unknown): boolean {
  return REFUSAL.test(detail(error));
}

/** On PostgreSQL, a transaction that has written stays writable. */
export function* hasBecomeReadOnly(dialect: Dialect): Operation<boolean> {
  if (dialect !== "mysql") return false;
  return (yield* query("SELECT 1 FROM DUAL WHERE CAST(@@read_only AS CHAR) NOT IN ('0', 'OFF')")).length > 0;
}

/** Has the server close a connection that its driver hides. The last statement fails if it works. */
export function* endOwnSession(dialect: Dialect): Operation<unknown> {
  if (dialect === "mysql") return yield* execute("KILL CONNECTION_ID()");

  // A failed transaction runs no query. Outside a transaction, a pooler could choose another session.
  yield* execute("ROLLBACK AND CHAIN");
  return yield* query("SELECT pg_terminate_backend(pg_backend_pid())::text");
}
