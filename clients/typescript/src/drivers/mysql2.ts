import { transactionEnded } from "../errors.js";
import { type AsyncDriver, ended, mysqlResult, PLAIN_ROWS, type Statement, type Value } from "./driver.js";
import { pooledTransaction } from "./pooled.js";

type Callback = (error: Error | null, result?: unknown) => void;

/** The connection with callbacks, which the one with promises wraps. */
interface Core {
  /** Recorded since mysql2 3.25. */
  serverStatus?: number;
  query(sql: string, callback: Callback): unknown;
  unprepare(query: object): unknown;
  execute(query: object, values: Value[], callback: Callback): { start(...values: unknown[]): unknown; onResult: Callback };
}

export interface Mysql2Connection {
  query(sql: string): Promise<unknown[]>;
  execute(query: { sql: string; rowsAsArray: boolean }, values: Value[]): Promise<unknown[]>;
  connection?: Core;
}

export interface Mysql2Pool extends Mysql2Connection {
  pool: { config?: { connectionLimit?: number } };
  getConnection(): Promise<Mysql2Connection & { release(): void; destroy(): void }>;
}

const IN_TRANSACTION = 1;
const AUTOCOMMIT = 2;
const CACHED_VALUES_MAX = 70;

function isOpen(status: number | undefined): boolean | undefined {
  return status === undefined ? undefined : (status & IN_TRANSACTION) !== 0 || (status & AUTOCOMMIT) === 0;
}

/** MySQL cannot make a statement depend on a transaction, so check when its turn in the driver's queue comes. */
function executeIfOpen(core: Core, { sql, values }: Statement): Promise<unknown> {
  return new Promise((resolve, reject) => {
    // This refreshes the status: a deadlock rolls back, but an error packet has no status.
    core.query("DO 0", () => {});
    const done: Callback = (error, result) => (error ? reject(error) : resolve(result));
    const command = core.execute({ sql, ...PLAIN_ROWS }, values, done);
    const start = command.start.bind(command);
    command.start = (...given) => {
      if (isOpen(core.serverStatus)) return start(...given);
      command.onResult(transactionEnded());
      return null;
    };
  });
}

export function mysql2Connection(client: Mysql2Connection): AsyncDriver {
  return {
    sync: false,
    dialect: "mysql",
    inTransaction: () => !ended.has(client) && isOpen(client.connection?.serverStatus),
    async execute(statement) {
      const { sql, values, returnsRows } = statement;
      try {
        if (statement.needsTransaction && client.connection?.serverStatus !== undefined) {
          return mysqlResult(await executeIfOpen(client.connection, statement));
        }
        // MySQL cannot prepare CREATE TRIGGER.
        const plain = values.length === 0 && !returnsRows;
        const [result] = await (plain ? client.query(sql) : client.execute({ sql, ...PLAIN_ROWS }, values));
        return mysqlResult(result);
      } finally {
        // Each size of batch is another prepared statement, and the server limits their number.
        if (values.length > CACHED_VALUES_MAX) client.connection?.unprepare({ sql, ...PLAIN_ROWS });
      }
    },
  };
}

export function mysql2Pool(pool: Mysql2Pool): AsyncDriver {
  return {
    ...mysql2Connection(pool),
    inTransaction: () => false,
    // Zero means no limit.
    poolSize: pool.pool.config?.connectionLimit || undefined,
    async transaction(work, supervision) {
      const connection = await pool.getConnection();
      const release = (broken: boolean): void => (broken ? connection.destroy() : connection.release());
      return pooledTransaction("mysql", connection, work, release, supervision);
    },
  };
}
