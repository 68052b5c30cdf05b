// What the library needs from a database driver. Drivers are recognized by their shape and never imported.

import { transactionEnded } from "../errors.js";
import { shared } from "../shared.js";

export type Dialect = "postgres" | "mysql" | "sqlite";

export const ISOLATIONS = ["read uncommitted", "read committed", "repeatable read", "serializable"] as const;
export type Isolation = (typeof ISOLATIONS)[number];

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
  /** Set if it has no way to begin a transaction at a given level. */
  ignoresIsolation?: boolean;
  /** The most connections that a pool opens, if that can be seen. */
  poolSize?: number | undefined;
}

export interface Session {
  /** Fails all its statements, and has the pool discard it. `identity` is the row of `MYSQL_IDENTITY`. */
  end(identity: Row | undefined): void | Promise<void>;
  /** Returns a function that stops watching, and tells whether the connection was lost. */
  watch(onTransactionEnd: () => void): () => boolean;
  /** Set if `watch` notices every end of a transaction. */
  seesTransactionEnd?: true;
  /** Set by `watch` if the server ends the session for a timeout. Between statements, no query gets that error. */
  serverTimeout?: Error;
}

/** What a driver and the supervisor of a handler's transaction tell each other. */
export interface Supervision {
  /** PostgreSQL statements. A driver that can run them at once passes their last row to `work`. Others ignore them. */
  readonly opening: string;
  /** PostgreSQL statements. A driver that sends them with its COMMIT sets `closesAtCommit` before it calls `work`. */
  readonly closing: string;
  closesAtCommit: boolean;
  /** Never set on SQLite. On MySQL the driver must apply it. On PostgreSQL the supervisor does so too. */
  readonly isolation: Isolation | undefined;
  /** How long the transaction may last, if it has a deadline. */
  readonly limitMs: number | undefined;
  /** Whether the handler of the current message has made a deferred commit, and whether its rollback has begun a new transaction. */
  readonly savepoint: { isSet: boolean; hasChainedRollback: boolean };
  /** Set by a driver whose callbacks can fail after the commit. */
  hasCommitted: boolean;
  /** Names the transaction's session, if possible before its BEGIN, which can hang too. */
  hold(session: Session | undefined): void;
  /** Closes the connection if the error shows that its server is read-only. A driver calls it if `opening` fails. */
  discardIfReadOnly(error: unknown, tx: object): Promise<void>;
}

/** Begins, calls `work`, and commits or rolls back. Once `work` has failed, its handle must refuse statements. */
export type Transact = <T>(work: (tx: object, opened?: Row) => Promise<T>, supervision?: Supervision) => Promise<T>;

export interface SyncDriver extends Common {
  sync: true;
  execute(statement: Statement): Result;
  transaction<T>(work: (tx: object) => T, supervision?: Supervision): T;
}

export interface AsyncDriver extends Common {
  sync: false;
  execute(statement: Statement): Promise<Result>;
  /** Only pools have this: concurrent transactions cannot share a connection. */
  transaction?: Transact | undefined;
  /** Lends the synchronous connection below a driver that would mix concurrent transactions. It waits for those of handlers. */
  borrow?: (<T>(work: (connection: object) => Promise<T>) => Promise<T>) | undefined;
}

export type Driver = SyncDriver | AsyncDriver;

/** Returns the statement's text with the dialect's own placeholders. */
export function nativeSql(dialect: Dialect, { sql, values }: Statement): string {
  if (dialect !== "postgres" || values.length === 0) return sql;
  let count = 0;
  return sql.replace(/"[^"]*"|\?/g, (match) => (match === "?" ? `$${++count}` : match));
}

/** It affects one transaction. MySQL takes it just before BEGIN, and PostgreSQL just after. */
export function setIsolation(isolation: Isolation): string {
  return `SET TRANSACTION ISOLATION LEVEL ${isolation}`;
}

/** Overrides the settings with which a pool of mysql2 changes the shape of rows. */
export const PLAIN_ROWS = { rowsAsArray: false, nestTables: false };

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
export const ended = shared("ended", new WeakSet<object>());
