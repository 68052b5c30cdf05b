// What the library needs from a database driver. Drivers are recognized by their shape and never imported.

import { transactionEnded } from "../errors.js";

export type Dialect = "postgres" | "mysql" | "sqlite";

/** Drivers convert other types in different ways, so statements cast from text. */
export type Value = string | Buffer | null;
export type Row = Record<string, unknown>;

export interface Statement {
  /** If there are values, each has a `?`. Otherwise the text runs as it is. */
  sql: string;
  values: Value[];
  returnsRows: boolean;
  /** It must not run if the transaction ends first, as it does when a ROLLBACK is ahead in the driver's queue. */
  needsTransaction?: boolean;
}

export interface Result {
  rows: Row[];
  /** Only needed on MySQL, which has no RETURNING. */
  affectedRows?: number | undefined;
}

interface Common {
  dialect: Dialect;
  /** Undefined if the driver cannot tell. It ignores statements that are still queued. */
  inTransaction(): boolean | undefined;
  /** Set if it prepares every statement, which MySQL does not allow for CREATE TRIGGER or SAVEPOINT. */
  alwaysPrepares?: true;
  /** The most connections that a pool opens, if that can be seen. */
  poolSize?: number | undefined;
}

export interface SyncDriver extends Common {
  sync: true;
  execute(statement: Statement): Result;
  transaction<T>(work: (tx: object) => T): T;
}

export interface AsyncDriver extends Common {
  sync: false;
  execute(statement: Statement): Promise<Result>;
  /**
   * Only pools have this: concurrent transactions cannot share a connection. A driver that can send the statements of
   * `opening` along with its BEGIN passes their last row to `work`. Others ignore them.
   */
  transaction?: (<T>(work: (tx: object, opened?: Row) => Promise<T>, opening?: string) => Promise<T>) | undefined;
}

export type Driver = SyncDriver | AsyncDriver;

/** Returns the statement's text with the dialect's own placeholders. */
export function nativeSql(dialect: Dialect, { sql, values }: Statement): string {
  if (dialect !== "postgres" || values.length === 0) return sql;
  let count = 0;
  return sql.replace(/"[^"]*"|\?/g, (match) => (match === "?" ? `$${++count}` : match));
}

/** Reads the first element of what mysql2 returns. */
export function mysqlResult(result: unknown): Result {
  if (Array.isArray(result)) return { rows: result as Row[] };
  return { rows: [], affectedRows: (result as { affectedRows: number }).affectedRows };
}

/**
 * Runs a PostgreSQL SELECT that has rows and no WHERE clause, only inside a transaction. The setting lasts until its
 * transaction ends. Both statements are queued at once, so that a later COMMIT does not overtake them.
 */
export async function guarded(execute: AsyncDriver["execute"], statement: Statement): Promise<Result> {
  const [, result] = await Promise.all([
    execute({ sql: "SELECT set_config('sendoff.in_transaction', 'on', true)", values: [], returnsRows: true }),
    execute({ ...statement, sql: `${statement.sql} WHERE current_setting('sendoff.in_transaction', true) = 'on'` }),
  ]);
  if (result.rows.length === 0) throw transactionEnded();
  return result;
}

/** Handles of transactions that the library began and has ended. Their connections may serve other transactions now. */
export const ended = new WeakSet<object>();

/** Handles of transactions whose rollback found the connection lost. */
export const disconnected = new WeakSet<object>();
