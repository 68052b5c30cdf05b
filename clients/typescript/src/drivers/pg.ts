import { type AsyncDriver, ended, guarded, nativeSql, type Result, type Value } from "./driver.js";
import { pooledTransaction } from "./pooled.js";
import { sessionOf } from "./session.js";

export interface PgClient {
  query(sql: string, values?: Value[]): Promise<Result>;
  /** Since pg 8.21. */
  getTransactionStatus?(): string | null;
  readyForQuery?: boolean;
  pipeline?: boolean;
  _queryQueue?: unknown[];
}

export interface PgPool extends PgClient {
  options?: { max?: number };
  totalCount: number;
  _clients?: unknown[];
  connect(): Promise<PgClient & NodeJS.EventEmitter & { release(broken: boolean): void }>;
}

export function pgClient(client: PgClient): AsyncDriver {
  const execute: AsyncDriver["execute"] = (statement) => client.query(nativeSql("postgres", statement), statement.values);
  return {
    sync: false,
    dialect: "postgres",
    inTransaction() {
      if (ended.has(client)) return false;
      const status = client.getTransactionStatus?.();
      return status ? status !== "I" : undefined;
    },
    execute: (statement) =>
      statement.needsTransaction && !isIdleInTransaction(client) ? guarded(execute, statement) : execute(statement),
  };
}

/** Then the next statement runs at once, and needs no guard. */
function isIdleInTransaction(client: PgClient): boolean {
  const isIdle = client.readyForQuery === true && !client.pipeline && client["_queryQueue"]?.length === 0;
  return isIdle && client.getTransactionStatus?.() === "T";
}

function ignore(): void {}

export function pgPool(pool: PgPool): AsyncDriver {
  return {
    ...pgClient(pool),
    inTransaction: () => false,
    poolSize: pool.options?.max,
    async transaction(work, supervision) {
      const { totalCount } = pool;
      const connecting = pool.connect();
      // By default, a new connection waits for a silent server for ever, and keeps its place in the pool.
      if (pool.totalCount > totalCount) supervision?.hold(sessionOf(pool["_clients"]?.at(-1)));
      const client = await connecting;
      // Without a listener, losing the connection would end the process. The next query reports the loss.
      client.on("error", ignore);
      const release = (broken: boolean): void => {
        client.release(broken);
        client.off("error", ignore);
      };
      return pooledTransaction("postgres", client, work, release, supervision);
    },
  };
}
