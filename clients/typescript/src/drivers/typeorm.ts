// Statements run on the underlying connection, because TypeORM's errors and logs quote their parameters, and it lets
// a statement queue behind its ROLLBACK.

import { invalid, transactionEnded } from "../errors.js";
import { shared } from "../shared.js";
import type { OwnAdapter } from "./adapter.js";
import { without } from "./commits.js";
import { type Dialect, type Driver, ended, type Supervision } from "./driver.js";
import { sessionOf } from "./session.js";

export interface DataSource {
  options: { type: string };
  /** The pool of pg or mysql2. */
  driver: { master?: unknown; pool?: unknown };
  createQueryRunner(): QueryRunner;
  createEntityManager(runner: QueryRunner): EntityManager;
}

export interface EntityManager {
  connection: DataSource;
  queryRunner?: QueryRunner;
}

export interface QueryRunner {
  connection: DataSource;
  isTransactionActive: boolean;
  isReleased: boolean;
  transactionDepth: number;
  manager: EntityManager;
  startTransaction(isolation?: string): Promise<void>;
  commitTransaction(): Promise<void>;
  rollbackTransaction(): Promise<void>;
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

/** Takes any connection, and returns undefined unless it is a `QueryRunner` or its `EntityManager`. */
export function runnerOf(connection: object): QueryRunner | undefined {
  const runner = Object((connection as EntityManager).queryRunner ?? connection) as QueryRunner;
  return typeof runner.isTransactionActive === "boolean" && typeof runner.startTransaction === "function" ? runner : undefined;
}

export function queryRunner(runner: QueryRunner, driverFor: (connection: unknown) => Driver): OwnAdapter {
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

export function dataSource(db: DataSource, driverFor: (connection: unknown) => Driver): OwnAdapter {
  const dialect = dialectOf(db);
  const pool = db.driver.master ?? db.driver.pool;
  return {
    dialect,
    async execute(statement) {
      const runner = db.createQueryRunner();
      return queryRunner(runner, driverFor).execute(statement).finally(() => runner.release());
    },
    transaction: (work, supervision) =>
      dialect === "sqlite" ? inTurn(db, (runner) => transact(runner, () => onSharedRunner(runner, work), supervision)) : onOwnRunner(db, work, supervision),
    borrow: dialect === "sqlite" ? (work) => inTurn(db, async (runner) => work((await runner.connect()) as object)) : undefined,
    poolSize: dialect === "sqlite" ? 1 : pool ? driverFor(pool).poolSize : undefined,
  };
}

/** Like `db.transaction`, which does not tell a failed COMMIT from a subscriber that fails after it. */
export async function transact<T>(runner: QueryRunner, work: () => Promise<T>, supervision?: Supervision): Promise<T> {
  let isCommitting = false;
  try {
    await runner.startTransaction(supervision?.isolation?.toUpperCase());
    // With a nested transaction still open, TypeORM would end only that. After an early commit, it would end nothing.
    const result = await work().finally(() => Object.assign(runner, { transactionDepth: 1, isTransactionActive: true }));
    isCommitting = true;
    await runner.commitTransaction();
    return result;
  } catch (error) {
    if (supervision) supervision.hasCommitted = isCommitting && !runner.isTransactionActive;
    await runner.rollbackTransaction().catch(() => {});
    throw error;
  }
}

/** Calls a handler, which can then neither commit the open transaction nor release the runner. Nested transactions work as usual. */
export async function lendRunner<T>(runner: QueryRunner, work: (tx: object) => Promise<T>, afterRollback?: (runner: QueryRunner) => void): Promise<T> {
  const { commitTransaction, rollbackTransaction, transactionDepth } = runner;
  runner.commitTransaction = async (): Promise<void> => {
    if (runner.transactionDepth !== transactionDepth) await commitTransaction.call(runner);
  };
  runner.rollbackTransaction = async (): Promise<void> => {
    await rollbackTransaction.call(runner).finally(() => runner.isTransactionActive || afterRollback?.(runner));
  };

  try {
    return await without(runner, "release", () => work(runner.manager));
  } finally {
    Object.assign(runner, { commitTransaction, rollbackTransaction });
  }
}

/** Once a handler's transaction is over, each of its writes would commit by itself. */
function refuseQueries(runner: QueryRunner): void {
  const query = runner.query.bind(runner);
  ended.add(runner.manager);
  // A closed connection is rolled back too, but TypeORM tells its subscribers only if the statement succeeds.
  runner.query = (sql) => (sql === "ROLLBACK" ? query(sql).catch(() => {}) : Promise.reject(transactionEnded()));
}

async function onOwnRunner<T>(db: DataSource, work: (tx: object) => Promise<T>, supervision?: Supervision): Promise<T> {
  const runner = db.createQueryRunner();
  function fail(error: unknown): never {
    refuseQueries(runner);
    throw error;
  }

  try {
    supervision?.hold(sessionOf(await runner.connect()));
    return await transact(runner, () => lendRunner(runner, work, refuseQueries).catch(fail), supervision);
  } finally {
    await runner.release();
  }
}

const turns = shared("typeorm", new WeakMap<DataSource, Promise<unknown>>());

/** On SQLite TypeORM has one connection, and would make a concurrent transaction a savepoint of the first. */
function inTurn<T>(db: DataSource, work: (runner: QueryRunner) => Promise<T>): Promise<T> {
  const result = Promise.resolve(turns.get(db)).then(() => {
    const runner = db.createQueryRunner();
    if (runner.isTransactionActive) throw invalid("the connection is in another transaction, so this one could not commit");
    return work(runner);
  });
  turns.set(db, result.catch(() => {}));
  return result;
}

/** The runner is the whole application's, so `work` gets a view of it that counts as released after a failure. */
async function onSharedRunner<T>(runner: QueryRunner, work: (tx: object) => Promise<T>): Promise<T> {
  const { manager, query, commitTransaction, rollbackTransaction, release } = runner;
  const own = { isReleased: false, manager, query, commitTransaction, rollbackTransaction, release };
  const owner = (name: PropertyKey): object => (Object.hasOwn(own, name) ? own : runner);
  const view = new Proxy(runner, {
    get: (_, name) => Reflect.get(owner(name), name),
    set: (_, name, value) => Reflect.set(owner(name), name, value),
  });
  own.manager = runner.connection.createEntityManager(view);

  try {
    return await lendRunner(view, work, refuseQueries);
  } catch (error) {
    own.isReleased = true;
    throw error;
  }
}
