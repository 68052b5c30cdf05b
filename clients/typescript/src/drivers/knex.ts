import { type AsyncDriver, type Dialect, mysqlResult, type Result, type Row, type Value } from "./driver.js";

export interface Knex {
  client: { dialect: string; pool?: { max?: number } };
  isTransaction?: boolean;
  isCompleted?(): boolean;
  raw(sql: string, values?: Value[]): Promise<unknown>;
  transaction<T>(work: (tx: { commit: unknown }) => Promise<T>): Promise<T>;
}

const DIALECTS: Record<string, Dialect> = { postgresql: "postgres", mysql: "mysql", sqlite3: "sqlite" };

export function knex(db: Knex): AsyncDriver | undefined {
  const dialect = DIALECTS[db.client.dialect];
  if (!dialect) return undefined;
  return {
    sync: false,
    dialect,
    inTransaction: () => db.isTransaction === true && !db.isCompleted?.(),
    poolSize: db.client.pool?.max,
    async execute({ sql, values }) {
      let result: unknown;
      try {
        if (values.length > 0) result = await db.raw(sql, values);
        else result = await db.raw(dialect === "postgres" ? sql.replaceAll("?", "\\?") : sql);
      } catch (error) {
        throw withoutValues(error);
      }
      if (dialect === "postgres") return result as Result;
      if (dialect === "mysql") return mysqlResult((result as unknown[])[0]);
      return { rows: Array.isArray(result) ? (result as Row[]) : [] };
    },
    transaction: db.isTransaction ? undefined : (work) => db.transaction((tx) => withoutCommit(tx, work)),
  };
}

/** Knex commits by calling this method once `work` has resolved. Its `rollback` ends everything, so it needs no savepoint. */
export function withoutCommit<T>(tx: { commit: unknown }, work: (tx: object) => Promise<T>): Promise<T> {
  const { commit } = tx;
  tx.commit = async () => {};
  return work(tx).finally(() => (tx.commit = commit));
}

/** Knex puts the statement and its values, and so the payload, before the driver's message. */
function withoutValues(error: unknown): unknown {
  if (error instanceof Error) {
    const original = error.message;
    error.message = original.split(" - ").at(-1) ?? "";
    if (error.stack) error.stack = error.stack.replace(original, () => error.message);
  }
  return error;
}
