// Statements run on the underlying connection, because TypeORM's errors and logs quote their parameters, and it lets
// a statement queue behind its ROLLBACK.

import { invalid, transactionEnded } from "../errors.js";
import type { Adapter } from "./adapter.js";
import type { Dialect, Driver } from "./driver.js";

export interface DataSource {
  options: { type: string };
  /** The pool of pg or mysql2. */
  driver: { master?: unknown; pool?: unknown };
  createQueryRunner(): QueryRunner;
  transaction<T>(work: (tx: object) => Promise<T>): Promise<T>;
}

export interface EntityManager {
  connection: DataSource;
  queryRunner?: QueryRunner;
}

export interface QueryRunner {
  connection: DataSource;
  isTransactionActive: boolean;
  isReleased: boolean;
  connect(): Promise<unknown>;
  query(sql: string): Promise<unknown>;
  release(): Promise<void>;
}

const DIALECTS: Record<string, Dialect> = { postgres: "postgres", mysql: "mysql", mariadb: "mysql", "better-sqlite3": "sqlite" };

function dialectOf({ options }: DataSource): Dialect {
  const dialect = DIALECTS[options.type];
  if (!dialect) throw invalid(`TypeORM's type must be one of ${Object.keys(DIALECTS).join(", ")}`);
  return dialect;
}

export function queryRunner(runner: QueryRunner, driverFor: (connection: unknown) => Driver): Adapter {
  return {
    dialect: dialectOf(runner.connection),
    async execute(statement) {
      const connection = await runner.connect();
      if (runner.isReleased || (statement.needsTransaction && !runner.isTransactionActive)) throw transactionEnded();
      return driverFor(connection).execute(statement);
    },
    inTransaction: () => runner.isTransactionActive && !runner.isReleased,
  };
}

export function dataSource(db: DataSource, driverFor: (connection: unknown) => Driver): Adapter {
  const dialect = dialectOf(db);
  const pool = db.driver.master ?? db.driver.pool;
  return {
    dialect,
    async execute(statement) {
      const runner = db.createQueryRunner();
      return queryRunner(runner, driverFor).execute(statement).finally(() => runner.release());
    },
    transaction: (work) => (dialect === "sqlite" ? inTurn(db, work) : db.transaction(work)),
    poolSize: dialect === "sqlite" ? 1 : pool ? driverFor(pool).poolSize : undefined,
  };
}

const turns = new WeakMap<DataSource, Promise<unknown>>();

/** On SQLite TypeORM has one connection, and would make a concurrent transaction a savepoint of the first. */
function inTurn<T>(db: DataSource, work: (tx: object) => Promise<T>): Promise<T> {
  const result = Promise.resolve(turns.get(db)).then(() => {
    const runner = db.createQueryRunner();
    if (runner.isTransactionActive) throw invalid("the connection is in another transaction, so this one could not commit");
    return db.transaction((tx) =>
      work(tx).catch(async (error: unknown) => {
        // If its ROLLBACK finds no transaction, TypeORM believes for good that one is open. This begins one if necessary.
        await runner.query("SAVEPOINT sendoff_rollback");
        throw error;
      }),
    );
  });
  turns.set(db, result.catch(() => {}));
  return result;
}
