import { without } from "./commits.js";
import { type AsyncDriver, type Dialect, mysqlResult, PLAIN_ROWS, type Result, type Row, type Transact, type Value } from "./driver.js";
import { type PgPool, surviveLostConnections } from "./pg.js";
import { sessionOf } from "./session.js";

export interface Knex {
  client: {
    dialect: string;
    config?: { connectionPool?: object };
    pool?: { max?: number };
    acquireConnection(): Promise<unknown>;
    releaseConnection(connection: unknown): unknown;
  };
  isTransaction?: boolean;
  isCompleted?(): boolean;
  raw(sql: string, values?: Value[]): Promise<unknown> & { options(options: object): Promise<unknown> };
  transaction<T>(work: (tx: { commit: unknown }) => Promise<T>, options: { connection: unknown; isolationLevel: unknown }): Promise<T>;
}

const DIALECTS: Record<string, Dialect> = { postgresql: "postgres", mysql: "mysql", sqlite3: "sqlite" };

export function knex(db: Knex): AsyncDriver | undefined {
  const dialect = DIALECTS[db.client.dialect];
  if (!dialect) return undefined;
  const given = db.client.config?.connectionPool;
  if (given && "totalCount" in given) surviveLostConnections(given as PgPool);
  const transaction: Transact = async (work, supervision) => {
    const connection = await db.client.acquireConnection();
    try {
      supervision?.hold(sessionOf(connection));
      // Its `rollback` ends everything, so a deferred commit needs no savepoint.
      return await db.transaction((tx) => without(tx, "commit", () => work(tx)), { connection, isolationLevel: supervision?.isolation });
    } finally {
      db.client.releaseConnection(connection);
    }
  };
  return {
    sync: false,
    dialect,
    inTransaction: () => db.isTransaction === true && !db.isCompleted?.(),
    poolSize: db.client.pool?.max,
    async execute({ sql, values }) {
      let result: unknown;
      try {
        const raw = values.length > 0 ? db.raw(sql, values) : db.raw(dialect === "postgres" ? sql.replaceAll("?", "\\?") : sql);
        result = await (dialect === "mysql" ? raw.options(PLAIN_ROWS) : raw);
      } catch (error) {
        throw withoutValues(error);
      }
      if (dialect === "postgres") return result as Result;
      if (dialect === "mysql") return mysqlResult((result as unknown[])[0]);
      return { rows: Array.isArray(result) ? (result as Row[]) : [] };
    },
    transaction: db.isTransaction ? undefined : transaction,
  };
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
