// What the library needs from a database driver. Drivers are recognized by their shape and never imported.

export type Dialect = "postgres" | "mysql" | "sqlite";

/** Drivers convert other types in different ways, so statements cast from text. */
export type Value = string | Buffer | null;
export type Row = Record<string, unknown>;

export interface Statement {
  /** If there are values, each has a `?`. Otherwise the text runs as it is. */
  sql: string;
  values: Value[];
  returnsRows: boolean;
}

export interface Result {
  rows: Row[];
  /** Only needed on MySQL, which has no RETURNING. */
  affectedRows?: number | undefined;
}

interface Common {
  dialect: Dialect;
  /** Undefined if the driver cannot tell. Asking the server instead would let a ROLLBACK overtake the write. */
  inTransaction(): boolean | undefined;
  /** Set if it prepares every statement, which MySQL does not allow for CREATE TRIGGER. */
  alwaysPrepares?: true;
}

export interface SyncDriver extends Common {
  sync: true;
  execute(statement: Statement): Result;
  transaction<T>(work: (tx: object) => T): T;
}

export interface AsyncDriver extends Common {
  sync: false;
  execute(statement: Statement): Promise<Result>;
  /** Only pools have this: concurrent transactions cannot share a connection. */
  transaction?: (<T>(work: (tx: object) => Promise<T>) => Promise<T>) | undefined;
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

/** Runs `work` in a transaction on a pooled connection, and releases the connection. */
export async function pooledTransaction<T>(
  connection: { query(sql: string): Promise<unknown> },
  work: (tx: object) => Promise<T>,
  release: (broken: boolean) => void,
): Promise<T> {
  let broken = false;
  try {
    await connection.query("BEGIN");
    const result = await work(connection);
    await connection.query("COMMIT");
    return result;
  } catch (error) {
    await connection.query("ROLLBACK").catch(() => (broken = true));
    throw error;
  } finally {
    release(broken);
  }
}
