import { type AsyncDriver, nativeSql, pooledTransaction, type Result, type Value } from "./driver.js";

export interface PgClient {
  query(sql: string, values?: Value[]): Promise<Result>;
  /** Since pg 8.21. */
  getTransactionStatus?(): string | null;
}

export interface PgPool extends PgClient {
  connect(): Promise<PgClient & NodeJS.EventEmitter & { release(broken: boolean): void }>;
}

export function pgClient(client: PgClient): AsyncDriver {
  return {
    sync: false,
    dialect: "postgres",
    inTransaction() {
      const status = client.getTransactionStatus?.();
      return status ? status !== "I" : undefined;
    },
    execute: (statement) => client.query(nativeSql("postgres", statement), statement.values),
  };
}

function ignore(): void {}

export function pgPool(pool: PgPool): AsyncDriver {
  return {
    ...pgClient(pool),
    inTransaction: () => false,
    async transaction(work) {
      const client = await pool.connect();
      // Without a listener, losing the connection would end the process. The next query reports the loss.
      client.on("error", ignore);
      return pooledTransaction(client, work, (broken) => {
        client.release(broken);
        client.off("error", ignore);
      });
    },
  };
}
