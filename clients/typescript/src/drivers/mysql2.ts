import { type AsyncDriver, mysqlResult, pooledTransaction, type Value } from "./driver.js";

export interface Mysql2Connection {
  query(sql: string): Promise<unknown[]>;
  execute(query: { sql: string; rowsAsArray: boolean }, values: Value[]): Promise<unknown[]>;
  /** The status is recorded since mysql2 3.25. */
  connection?: { serverStatus?: number };
}

export interface Mysql2Pool extends Mysql2Connection {
  getConnection(): Promise<Mysql2Connection & { release(): void; destroy(): void }>;
}

const IN_TRANSACTION = 1;
const AUTOCOMMIT = 2;

export function mysql2Connection(client: Mysql2Connection): AsyncDriver {
  return {
    sync: false,
    dialect: "mysql",
    inTransaction() {
      const status = client.connection?.serverStatus;
      return status === undefined ? undefined : (status & IN_TRANSACTION) !== 0 || (status & AUTOCOMMIT) === 0;
    },
    async execute({ sql, values, returnsRows }) {
      // MySQL cannot prepare CREATE TRIGGER.
      const plain = values.length === 0 && !returnsRows;
      const [result] = await (plain ? client.query(sql) : client.execute({ sql, rowsAsArray: false }, values));
      return mysqlResult(result);
    },
  };
}

export function mysql2Pool(pool: Mysql2Pool): AsyncDriver {
  return {
    ...mysql2Connection(pool),
    inTransaction: () => false,
    async transaction(work) {
      const connection = await pool.getConnection();
      return pooledTransaction(connection, work, (broken) => (broken ? connection.destroy() : connection.release()));
    },
  };
}
